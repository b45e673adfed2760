"""Uses MediaWiki, and adds extensions. It has keyless and MyISAM tables, and keeps text in binary columns."""

from urllib.parse import urlsplit

from tests.harness.checks import run_program
from tests.harness.servers import SERVICES

from .copies import Copy, say

PAGES = 8
EXTENSIONS = ("AbuseFilter", "OATHAuth", "Math")


class Wiki:
    def __init__(self, copy: Copy) -> None:
        self._folder, self._database = copy.folder, urlsplit(copy.source_url)
        self._settings = copy.folder / "LocalSettings.php"

    def install(self) -> None:
        database = self._database
        run_program(
            *(SERVICES, "mediawiki-tool", "install", f"--confpath={self._folder}"),
            *(f"--dbserver={database.hostname}:{database.port}", f"--dbname={database.path[1:]}"),
            *(f"--dbuser={database.username}", f"--dbpass={database.password}"),
            *("--server=http://wiki.invalid", "--pass=a long secret phrase", "Wiki", "Admin"),
        )
        self._configure(
            "$wgPingback = false", "$wgEnableEmail = false", "$wgCacheDirectory = __DIR__ . '/cache'"
        )

    def _configure(self, *statements: str) -> None:
        with self._settings.open("a") as settings:
            settings.writelines(f"{statement};\n" for statement in statements)

    def _run(self, script: str, *arguments: str) -> None:
        run_program(SERVICES, "mediawiki-tool", script, f"--conf={self._settings}", *arguments)

    def _file(self, name: str, text: str) -> str:
        (self._folder / name).write_text(text, encoding="utf-8")
        return str(self._folder / name)

    def write(self, word: str) -> None:
        """Creates or edits each page, moves one and deletes one."""
        text = f"The {word} is near [[Écluse 1]] and [[{word}]] 🚤. [[Category:Canals]]"
        self._run(
            "importTextFiles",
            "--overwrite",
            "--rc",
            *(self._file(f"Écluse {n}.txt", text) for n in range(PAGES)),
        )
        self._run("moveBatch", self._file("moves", f"Écluse 2|Old {word}\n"))
        self._run("deleteBatch", self._file("deletions", "Écluse 3\n"))
        self._run("runJobs")
        self._run("updateSpecialPages")

    def upgrade(self) -> None:
        self._configure(*(f"wfLoadExtension('{name}')" for name in EXTENSIONS))
        self._run("update", "--quick")
        self._run("rebuildtextindex")


def run(copy: Copy) -> None:
    wiki = Wiki(copy)
    wiki.install()
    wiki.write("aqueduct")
    copy.start()
    with copy.followed():
        wiki.write("windlass")
    wiki.upgrade()
    say("upgraded")
    wiki.write("narrowboat")
    copy.check_equal()
    copy.check_count("page JOIN revision ON rev_page = page_id WHERE page_title LIKE 'Écluse%'")
    for word in ("aqueduct", "narrowboat"):
        copy.check_search("text", word, f"old_text LIKE '% {word}%'")
