"""Reads the indexes that have a prefix, in Elasticsearch or OpenSearch."""

import re
from urllib.parse import quote, urlsplit

from .json_http import HttpError, request
from .tables import Contents, DocumentValue, ReadError, Row, TableName

PAGE_SIZE = 5000
NAMES_PER_URL = 20


def simplified(name: str) -> str:
    """Keeps what survives in the name of a topic or an index: ASCII letters and digits, without case."""
    return re.sub("[^a-z0-9]", "", name.lower())


class SearchClient:
    def __init__(self, url: str) -> None:
        parts = urlsplit(url)
        self.engine = parts.scheme
        self.address = f"http://{parts.netloc}"
        self._prefix = parts.path.strip("/")

    def close(self) -> None:
        pass

    def indexes(self) -> list[str]:
        return list(request("GET", f"{self.address}/{self._prefix}*/_alias"))

    def alias_urls(self) -> dict[str, str]:
        """Returns the URLs of the visible aliases, by their names without the prefix."""
        indexes = request("GET", f"{self.address}/{self._prefix}*/_alias").values()
        return {
            alias.removeprefix(self._prefix): f"{self.address}/{quote(alias, safe='')}"
            for index in indexes
            for alias, options in index["aliases"].items()
            if not options.get("is_hidden")
        }

    def index_url(self, table: TableName) -> str | None:
        wanted = (simplified(table.name), simplified(table.schema + table.name))
        matching = [index for index in self.indexes() if simplified(index[len(self._prefix) :]) in wanted]
        return f"{self.address}/{quote(matching[0], safe='')}" if matching else None

    def delete_indexes(self) -> None:
        self.delete(list(request("GET", f"{self.address}/{self._prefix}*/_alias?expand_wildcards=all")))

    def delete(self, indexes: list[str]) -> None:
        for start in range(0, len(indexes), NAMES_PER_URL):
            names = ",".join(quote(index, safe="") for index in indexes[start : start + NAMES_PER_URL])
            request("DELETE", f"{self.address}/{names}")

    def read_copy(self, table: TableName) -> Contents | None:
        try:
            url = self.index_url(table)
            return Contents(self.documents(url)) if url else None
        except HttpError as error:
            raise ReadError(str(error)) from error

    def documents(self, index_url: str) -> list[Row]:
        request("POST", f"{index_url}/_refresh")
        page = request("POST", f"{index_url}/_search?scroll=1m", {"size": PAGE_SIZE, "sort": ["_doc"]})
        hits = list(page["hits"]["hits"])
        while len(page["hits"]["hits"]) == PAGE_SIZE:
            next_page = {"scroll": "1m", "scroll_id": page["_scroll_id"]}
            page = request("POST", f"{self.address}/_search/scroll", next_page)
            hits += page["hits"]["hits"]
        request("DELETE", f"{self.address}/_search/scroll", {"scroll_id": page["_scroll_id"]})
        return [{name: DocumentValue(value) for name, value in hit["_source"].items()} for hit in hits]
