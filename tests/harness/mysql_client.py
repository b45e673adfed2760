"""Runs statements in a MySQL or MariaDB database and reads its tables, as the server's own text."""

import re
import ssl
from functools import partial
from typing import Any
from urllib.parse import unquote, urlsplit

import pymysql
from pymysql.constants import CLIENT, CR, ER

from .engines import MARIADB, MYSQL, quote
from .tables import ColumnInfo, Contents, Kind, ReadError, StatementError, TableName

# The mode is strict, but accepts zero dates.
SESSION = """
    SET time_zone = '+00:00', sql_mode = 'STRICT_ALL_TABLES',
        lock_wait_timeout = 5, innodb_lock_wait_timeout = 5"""
# MySQL's first login needs TLS. One context is shared, because the driver would load the CAs for each login.
TLS = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
TLS.check_hostname = False
TLS.verify_mode = ssl.CERT_NONE
KINDS = {
    **dict.fromkeys(("tinyint", "smallint", "mediumint", "int", "bigint", "decimal", "year"), Kind.NUMBER),
    **dict.fromkeys(("binary", "varbinary", "tinyblob", "blob", "mediumblob", "longblob"), Kind.BYTES),
    **dict.fromkeys(("date", "datetime", "timestamp"), Kind.INSTANT),
    **dict.fromkeys(("geometry", "point", "linestring", "polygon"), Kind.GEOMETRY),
    "float": Kind.FLOAT32,
    "double": Kind.FLOAT64,
    "char": Kind.PADDED_TEXT,
    "bit": Kind.BITS,
    "json": Kind.JSON,
    "time": Kind.TIME,
}


class MysqlClient:
    def __init__(self, url: str) -> None:
        parts = urlsplit(url)
        self.engine = parts.scheme
        self._database = unquote(parts.path.lstrip("/"))
        connect = partial(
            pymysql.connect,
            host=parts.hostname,
            port=parts.port or 3306,
            user=unquote(parts.username or ""),
            password=unquote(parts.password or ""),
            database=self._database or None,
            autocommit=True,
            client_flag=CLIENT.MULTI_STATEMENTS,
            init_command=SESSION,
            conv={},
        )
        try:
            self._connection = connect(ssl=TLS) if self.engine == MYSQL else connect(ssl_disabled=True)
        except pymysql.OperationalError as error:
            # conda-forge's MySQL 5.7 generates no certificate.
            if error.args[0] != CR.CR_SSL_CONNECTION_ERROR:
                raise
            self._connection = connect(ssl_disabled=True)

    def close(self) -> None:
        self._connection.close()

    def query(self, statements: str) -> list[tuple[Any, ...]]:
        with self._connection.cursor() as cursor:
            cursor.execute(statements)
            rows = list(cursor.fetchall())
            while cursor.nextset():
                pass
            return rows

    def execute(self, statements: str) -> None:
        try:
            self.query(statements)
        except pymysql.MySQLError as error:
            self._connection.rollback()
            raise StatementError(
                str(error), error.args[0] in (ER.LOCK_WAIT_TIMEOUT, ER.LOCK_DEADLOCK)
            ) from error

    def tables(self) -> list[TableName]:
        rows = self.query("SHOW FULL TABLES")
        return [TableName(self._database, name) for name, kind in rows if kind == "BASE TABLE"]

    def read_copy(self, table: TableName) -> Contents | None:
        try:
            return self.read(table)
        except ReadError as error:
            if error.__cause__ and error.__cause__.args[0] == ER.NO_SUCH_TABLE:
                return None
            raise

    def read(self, table: TableName) -> Contents:
        name = quote(MYSQL, table.name)
        try:
            described = self.query(f"SHOW COLUMNS FROM {name}")
            columns = {row[0]: column_info(row[1]) for row in described}
            if self.engine == MARIADB:
                # MariaDB's JSON is LONGTEXT with a constraint.
                definition = self.query(f"SHOW CREATE TABLE {name}")[0][1]
                for column, info in columns.items():
                    if f"json_valid({quote(MYSQL, column)})" in definition:
                        columns[column] = ColumnInfo(Kind.JSON, declaration=info.declaration)
            selected = ", ".join(expression(column, info) for column, info in columns.items())
            rows = self.query(f"SELECT {selected} FROM {name}")
        except pymysql.MySQLError as error:
            raise ReadError(f"cannot read {name}: {error}") from error
        key = [row[0] for row in described if row[3] == "PRI"]
        return Contents([dict(zip(columns, row, strict=True)) for row in rows], columns, key)


def column_info(declared: str | bytes) -> ColumnInfo:
    declaration = declared.decode() if isinstance(declared, bytes) else declared
    # A display width is not part of the type.
    declaration = re.sub(r"^(\w*int|year)\(\d+\)", r"\1", declaration)
    return ColumnInfo(KINDS.get(re.split("[ (]", declaration)[0], Kind.TEXT), declaration=declaration)


def expression(column: str, info: ColumnInfo) -> str:
    name = quote(MYSQL, column)
    if info.kind is Kind.FLOAT32:
        # The server prints only six digits of a FLOAT. MySQL 5.7 has no cast to DOUBLE.
        return f"{name} * 1e0"
    if info.kind is Kind.BITS:
        width = re.sub(r"\D", "", info.declaration or "")
        return f"lpad(bin({name} + 0), {width}, '0')"
    return name
