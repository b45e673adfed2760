"""Scripts for tables that the model cannot describe. A case spreads one script's steps among its changes."""

POSTGRES_SCRIPTS = {
    "table without an identity": (
        "CREATE TABLE special (n integer, note text)",
        "INSERT INTO special VALUES (1, 'a'), (1, 'a'), (2, NULL)",
        "UPDATE special SET note = 'b' WHERE n = 2",
        "DELETE FROM special WHERE n = 2",
    ),
    "unlogged table": (
        "CREATE UNLOGGED TABLE special (id integer PRIMARY KEY); INSERT INTO special VALUES (1), (2)",
        "UPDATE special SET id = 3 WHERE id = 1",
    ),
    "deferrable key": (
        "CREATE TABLE special (id integer PRIMARY KEY DEFERRABLE, n integer)",
        "ALTER TABLE special REPLICA IDENTITY FULL",
        "INSERT INTO special SELECT n, n FROM generate_series(1, 9) n",
        "UPDATE special SET id = id + 1",
        "UPDATE special SET id = 12 - id",
    ),
    "exchanged unique values": (
        "CREATE TABLE special (id integer PRIMARY KEY, n integer UNIQUE DEFERRABLE)",
        "INSERT INTO special VALUES (1, 1), (2, 2)",
        "UPDATE special SET n = 3 - n",
        "UPDATE special SET id = id + 10; UPDATE special SET id = 13 - id",
    ),
    "equal keys with different texts": (
        "CREATE TABLE special (name citext, amount numeric, n integer, PRIMARY KEY (name, amount))",
        "INSERT INTO special VALUES ('a', 1.0, 1), ('b', 2, 2)",
        "UPDATE special SET name = upper(name); UPDATE special SET amount = amount * 1.0, n = n + 1",
        "DELETE FROM special WHERE name = 'a'; INSERT INTO special VALUES ('a', 1, 5)",
    ),
    "equal rows with different texts": (
        "CREATE TABLE special (name citext, amount numeric); ALTER TABLE special REPLICA IDENTITY FULL",
        "INSERT INTO special VALUES ('a', 1), ('A', 1), ('a', 1.0), (NULL, NULL), (NULL, NULL), ('', NULL)",
        "DELETE FROM special WHERE name::text = 'A' OR name = ''",
        "UPDATE special SET name = 'b' WHERE amount::text = '1.0' OR name IS NULL",
    ),
    "inheritance": (
        "CREATE TABLE special (id integer PRIMARY KEY)",
        "CREATE TABLE child (PRIMARY KEY (id)) INHERITS (special)",
        "INSERT INTO special VALUES (1), (2); INSERT INTO child VALUES (2), (3)",
        "ALTER TABLE special ADD n integer DEFAULT 4; UPDATE special SET n = 5 WHERE id = 2",
        "TRUNCATE ONLY special",
    ),
    "cascades": (
        "CREATE TABLE special (id integer PRIMARY KEY); INSERT INTO special VALUES (1), (2), (3)",
        "CREATE TABLE child (id integer PRIMARY KEY REFERENCES special ON UPDATE CASCADE ON DELETE CASCADE)",
        "INSERT INTO child TABLE special",
        "DELETE FROM special WHERE id = 1; UPDATE special SET id = 1 WHERE id = 2",
    ),
    "altered types": (
        "CREATE TYPE size AS ENUM ('s'); CREATE DOMAIN fit AS size; CREATE TYPE item AS (fit fit, n integer)",
        "CREATE TABLE special (id integer PRIMARY KEY, item item); INSERT INTO special VALUES (1, '(s,1)')",
        "ALTER TYPE size ADD VALUE 'm'; ALTER DOMAIN fit RENAME TO cut",
        "INSERT INTO special VALUES (2, '(m,2)')",
        "ALTER TYPE item ADD ATTRIBUTE note text; INSERT INTO special VALUES (3, '(m,3,a)')",
        "ALTER TYPE item DROP ATTRIBUTE n; ALTER TYPE size SET SCHEMA archive",
    ),
    "rotated range partitions": (
        "CREATE TABLE special (id integer PRIMARY KEY) PARTITION BY RANGE (id)",
        "CREATE TABLE low PARTITION OF special FOR VALUES FROM (0) TO (5)",
        "INSERT INTO special VALUES (1), (2)",
        "CREATE TABLE rest PARTITION OF special DEFAULT; INSERT INTO special VALUES (7), (8)",
        "DROP TABLE low; INSERT INTO special VALUES (2), (3)",
        "CREATE TABLE high PARTITION OF special FOR VALUES FROM (10) TO (20); UPDATE special SET id = id * 5",
        "DROP TABLE rest",
    ),
    "transaction of many records": (
        "CREATE TABLE special (id integer PRIMARY KEY, note text)",
        "INSERT INTO special SELECT n, repeat('x', 1000) FROM generate_series(1, 2500) n",
        "UPDATE special SET id = -id; ALTER TABLE special ADD n integer; UPDATE special SET n = id",
        "DELETE FROM special WHERE id < -20",
    ),
}
MYSQL_SCRIPTS = {
    "MyISAM table": (
        "CREATE TABLE special (id integer, note text, FULLTEXT (note)) ENGINE = MyISAM",
        "INSERT INTO special VALUES (1, 'a'), (1, 'a'), (2, NULL)",
        "BEGIN; UPDATE special SET note = 'b' LIMIT 1; ROLLBACK",
        "ALTER TABLE special MODIFY id decimal(5,1); DELETE FROM special WHERE id = 2",
    ),
    "equal keys with different texts": (
        "CREATE TABLE special (name varchar(9) COLLATE utf8mb4_general_ci PRIMARY KEY, n integer)",
        "INSERT INTO special VALUES ('a', 1), ('b', 2)",
        "UPDATE special SET name = upper(name); REPLACE INTO special VALUES ('b ', 3)",
        "BEGIN; DELETE FROM special WHERE name = 'a'; INSERT INTO special VALUES ('á', 5); COMMIT",
    ),
    "equal rows with different texts": (
        "CREATE TABLE special (name varchar(9) COLLATE utf8mb4_general_ci, n float)",
        "INSERT INTO special VALUES ('a', 0.1), ('A', 0.1), ('a ', 0.1), ('á', 0.1), (NULL, NULL), ('', 0)",
        "DELETE FROM special WHERE hex(name) IN ('41', '')",
        "UPDATE special SET n = 2 WHERE hex(name) = '6120' OR name IS NULL",
    ),
    "exchanged unique values": (
        "CREATE TABLE special (id integer PRIMARY KEY, n integer UNIQUE)",
        "INSERT INTO special VALUES (1, 1), (2, 2)",
        "BEGIN; UPDATE special SET n = n + 10; UPDATE special SET n = 13 - n; COMMIT",
        "REPLACE INTO special VALUES (1, 1)",
        "INSERT INTO special VALUES (5, 1) ON DUPLICATE KEY UPDATE id = 6",
    ),
    "key with a prefix": (
        "CREATE TABLE special (path text, n integer, PRIMARY KEY (path(20)))",
        "INSERT INTO special VALUES (repeat('a', 900), 1), (repeat('é', 900), 2)",
        "UPDATE special SET path = concat(path, 'z') WHERE n = 1",
        "DELETE FROM special WHERE n = 2",
    ),
    "converted character set": (
        "CREATE TABLE special (name varchar(9) PRIMARY KEY, note text) CHARSET latin1",
        "INSERT INTO special VALUES ('é', '€')",
        "ALTER TABLE special CONVERT TO CHARACTER SET utf8mb4 COLLATE utf8mb4_bin",
        "INSERT INTO special VALUES ('É', '🙂')",
    ),
    "values of a lenient SQL mode": (
        "CREATE TABLE special (day date NOT NULL, size enum('s') NOT NULL, n int(5) zerofill)",
        (
            "SET @mode = @@sql_mode, sql_mode = 'ALLOW_INVALID_DATES';"
            " INSERT INTO special VALUES ('2023-02-31', 'x', 1), (0, 's', 2), ('2024-00-00', 's', 2);"
            " SET sql_mode = @mode"
        ),
        "DELETE FROM special WHERE n = 2 LIMIT 1",
    ),
    "rotated range partitions": (
        (
            "CREATE TABLE special (id integer PRIMARY KEY) PARTITION BY RANGE (id)"
            " (PARTITION low VALUES LESS THAN (5), PARTITION rest VALUES LESS THAN MAXVALUE)"
        ),
        "INSERT INTO special VALUES (1), (2), (7), (12)",
        (
            "ALTER TABLE special REORGANIZE PARTITION rest"
            " INTO (PARTITION high VALUES LESS THAN (10), PARTITION rest VALUES LESS THAN MAXVALUE)"
        ),
        "ALTER TABLE special DROP PARTITION low; INSERT INTO special VALUES (2), (3)",
    ),
    "row larger than a record": (
        "CREATE TABLE special (id integer PRIMARY KEY, n integer, content longblob)",
        "INSERT INTO special VALUES (1, 1, repeat(x'ff00', 300000))",
        "UPDATE special SET n = 2",
    ),
    "cascade to many rows": (
        "CREATE TABLE special (id integer PRIMARY KEY); INSERT INTO special VALUES (0), (1)",
        (
            "CREATE TABLE child (id integer PRIMARY KEY, parent integer,"
            " FOREIGN KEY (parent) REFERENCES special (id) ON UPDATE CASCADE ON DELETE CASCADE)"
        ),
        (
            "INSERT INTO child WITH RECURSIVE s (n) AS (SELECT 0 UNION SELECT n + 1 FROM s WHERE n < 49)"
            " SELECT a.n * 50 + b.n, a.n > 0 FROM s a, s b"
        ),
        "UPDATE special SET id = id + 2",
        "DELETE FROM special WHERE id = 3",
    ),
}
