"""Writes TPC-H's schema.sql, queries.json and CSV files. Usage: generate.py PACKAGES SCALE FOLDER"""

import importlib
import json
import sys
from pathlib import Path


def main(packages: Path, scale: float, folder: Path) -> None:
    database = importlib.import_module("duckdb").connect()
    # DuckDB checks the extension's signature.
    database.load_extension(str(next(packages.rglob("tpch.duckdb_extension"))))
    database.execute(f"CALL dbgen(sf = {scale})")
    tables = database.execute("SELECT table_name, sql FROM duckdb_tables()").fetchall()
    (folder / "schema.sql").write_text("\n".join(sql for _, sql in tables))
    for name, _ in tables:
        database.table(name).write_csv(str(folder / f"{name}.csv"), header=False)
    queries = database.execute("SELECT query FROM tpch_queries() ORDER BY query_nr").fetchall()
    (folder / "queries.json").write_text(json.dumps([query for (query,) in queries]))


if __name__ == "__main__":
    main(Path(sys.argv[1]), float(sys.argv[2]), Path(sys.argv[3]))
