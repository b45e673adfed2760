//! The rows for CDC and JDBC connectors. Each database has the table `orders`, which is copied, and `customers`.

use super::pipeline::Kind::{
    JdbcSink, JdbcSource, MariaDbCdc, MySqlCdc, PostgresCdc, PostgresCdcOnOwnServer,
};
use super::rows::Expected::{Degraded, Failing};
use super::rows::{Breakage, Healthy, Table};
use super::steps::Step::{
    Advised, Arrives, Backfill, Disconnect, HasBacklog, MySqlLogin, Pause, Reconnect, Repeat, Restart,
    Resume, Set, Shows, Sql, Write,
};

const TABLES: &str = "table.include.list";

pub(super) const TABLE: Table = Table {
    warm_up: &[JdbcSource, JdbcSink],
    breakages: BREAKAGES,
    healthy: HEALTHY,
};

const BREAKAGES: &[Breakage] = &[
    Breakage {
        name: "postgres filter without the schema",
        set_up: PostgresCdc.defaults(),
        fault: &[Set(TABLES, "orders")],
        expected: Failing("missing-input", &["table.include.list", "orders"]),
        fix: &[Set(TABLES, "public.orders"), Backfill("public.orders"), Write],
    },
    Breakage {
        name: "postgres table dropped from the publication",
        set_up: PostgresCdc.with(&[(TABLES, "public.orders,public.customers")]),
        fault: &[Sql("ALTER PUBLICATION {name} DROP TABLE orders"), Write],
        expected: Degraded("incomplete-copy", &["public.orders", "publication"]),
        fix: &[Sql("ALTER PUBLICATION {name} ADD TABLE orders"), Write],
    },
    Breakage {
        name: "postgres table added to the filter",
        set_up: PostgresCdc.with(&[("auto.backfill", "false")]),
        fault: &[Set(TABLES, "public.orders,public.customers")],
        expected: Degraded("needs-backfill", &["public.customers", "backfill"]),
        fix: &[Advised("backfill"), Write],
    },
    Breakage {
        name: "postgres WAL retained by a paused connector",
        set_up: PostgresCdcOnOwnServer.defaults(),
        fault: &[
            Sql("ALTER SYSTEM SET max_slot_wal_keep_size = '128MB'"),
            Sql("SELECT pg_reload_conf()"),
            Pause,
            Write,
            Sql("SELECT pg_create_restore_point('p'), pg_switch_wal() FROM generate_series(1, 7)"),
        ],
        expected: Degraded("retained-log", &["{name}", "WAL"]),
        fix: &[Resume, Write],
    },
    Breakage {
        name: "postgres unreachable",
        set_up: PostgresCdc.defaults(),
        fault: &[Disconnect, Write],
        expected: Failing("unavailable", &["{address}"]),
        fix: &[Reconnect],
    },
    Breakage {
        name: "postgres password changed",
        set_up: PostgresCdc.defaults(),
        fault: &[
            Sql("ALTER ROLE {name} PASSWORD 'confidential-2'"),
            Disconnect,
            Reconnect,
            Write,
        ],
        expected: Failing("failed", &["password", "{name}"]),
        fix: &[Set("database.password", "confidential-2")],
    },
    Breakage {
        name: "mysql filter without the database",
        set_up: MySqlCdc.defaults(),
        fault: &[Set(TABLES, "orders")],
        expected: Failing("missing-input", &["table.include.list", "orders"]),
        fix: &[Set(TABLES, "{name}.orders"), Backfill("{name}.orders"), Write],
    },
    Breakage {
        name: "mysql unreachable",
        set_up: MySqlCdc.defaults(),
        fault: &[Disconnect, Write],
        expected: Failing("unavailable", &["{address}"]),
        fix: &[Reconnect],
    },
    Breakage {
        name: "mysql password changed",
        set_up: MySqlCdc.defaults(),
        fault: &[
            Sql("ALTER USER {name} IDENTIFIED BY 'confidential-2'"),
            // conda-forge's MySQL 9.6 keeps accepting a cached password until the new one is used.
            MySqlLogin("confidential-2"),
            Disconnect,
            Reconnect,
            Write,
        ],
        expected: Failing("failed", &["Access denied", "{name}"]),
        fix: &[Set("database.password", "confidential-2")],
    },
    Breakage {
        name: "mariadb privilege revoked",
        set_up: MariaDbCdc.defaults(),
        fault: &[
            Sql("REVOKE REPLICATION SLAVE ON *.* FROM {name}"),
            Disconnect,
            Reconnect,
            Write,
        ],
        expected: Failing("failed", &["REPLICATION SLAVE"]),
        fix: &[Sql("GRANT REPLICATION SLAVE ON *.* TO {name}"), Restart],
    },
    Breakage {
        name: "mariadb table added to the filter",
        set_up: MariaDbCdc.with(&[("auto.backfill", "false")]),
        fault: &[Set(TABLES, "{name}.orders,{name}.customers")],
        expected: Degraded("needs-backfill", &["{name}.customers", "backfill"]),
        fix: &[Advised("backfill"), Write],
    },
    Breakage {
        name: "mariadb second table misspelt",
        set_up: MariaDbCdc.defaults(),
        fault: &[Set(TABLES, "{name}.orders,{name}.custmers"), Write],
        expected: Degraded("missing-input", &["custmers"]),
        fix: &[Set(TABLES, "{name}.orders"), Write],
    },
    Breakage {
        name: "mariadb table dropped",
        set_up: MariaDbCdc.defaults(),
        fault: &[Sql("DROP TABLE orders")],
        expected: Failing("missing-input", &["orders"]),
        fix: &[Sql("CREATE TABLE orders (id int PRIMARY KEY, note text)"), Write],
    },
    Breakage {
        name: "jdbc source table misspelt",
        set_up: JdbcSource.defaults(),
        fault: &[Set(TABLES, "ordres"), Write],
        expected: Failing("missing-input", &["ordres"]),
        fix: &[Set(TABLES, "orders")],
    },
    Breakage {
        name: "jdbc source table dropped",
        set_up: JdbcSource.defaults(),
        fault: &[Sql("DROP TABLE orders")],
        // The code depends on whether the task's query or the connector's list of tables comes first.
        expected: Failing("failed|missing-input", &["orders"]),
        fix: &[
            Sql("CREATE TABLE orders (id int PRIMARY KEY, note text); GRANT SELECT ON orders TO {name}"),
            Restart,
            Write,
        ],
    },
    Breakage {
        name: "jdbc source privilege revoked",
        set_up: JdbcSource.defaults(),
        fault: &[Sql("REVOKE SELECT ON orders FROM {name}"), Write],
        expected: Failing("failed", &["orders", "permission denied"]),
        fix: &[Sql("GRANT SELECT ON orders TO {name}"), Restart],
    },
    Breakage {
        name: "jdbc source unreachable",
        set_up: JdbcSource.defaults(),
        fault: &[Disconnect, Write],
        expected: Failing("unavailable", &["{address}"]),
        fix: &[Reconnect],
    },
    Breakage {
        name: "jdbc sink unreachable",
        set_up: JdbcSink.defaults(),
        fault: &[Disconnect, Write],
        expected: Failing("unavailable", &["{address}"]),
        fix: &[Reconnect],
    },
    Breakage {
        name: "jdbc sink table missing",
        set_up: JdbcSink.defaults(),
        fault: &[Sql("ALTER TABLE orders RENAME TO archive"), Write],
        expected: Failing("unavailable", &["orders", "auto.create"]),
        fix: &[Sql("ALTER TABLE archive RENAME TO orders")],
    },
    Breakage {
        name: "jdbc sink column missing",
        set_up: JdbcSink.defaults(),
        fault: &[Sql("ALTER TABLE orders RENAME note TO remark"), Write],
        expected: Failing("unavailable", &["orders", "note"]),
        fix: &[Sql("ALTER TABLE orders RENAME remark TO note")],
    },
    Breakage {
        name: "jdbc sink table locked",
        set_up: JdbcSink.defaults(),
        // A stronger lock would get a transaction ID, and block the creation of the other rows' slots.
        fault: &[Sql("BEGIN; LOCK orders IN SHARE MODE"), Write],
        expected: Degraded("no-progress", &["{topic}", "lock", "table"]),
        fix: &[Sql("COMMIT")],
    },
];

const HEALTHY: &[Healthy] = &[
    Healthy {
        name: "idle postgres",
        set_up: PostgresCdc.defaults(),
        steps: &[Write, Arrives, Repeat(&[Sql("UPDATE customers SET id = id + 1")])],
        proof: &[Write, Arrives],
    },
    Healthy {
        name: "paused postgres",
        set_up: PostgresCdc.defaults(),
        steps: &[Write, Arrives, Pause, Write],
        proof: &[HasBacklog],
    },
    Healthy {
        name: "idle mysql",
        set_up: MySqlCdc.defaults(),
        steps: &[],
        proof: &[Write, Arrives],
    },
    Healthy {
        name: "scheduled mariadb",
        set_up: MariaDbCdc.with(&[("run.schedule", "*/20 * * * * *")]),
        steps: &[Write],
        proof: &[Arrives, Shows("runs", "SUCCEEDED")],
    },
    Healthy {
        name: "idle jdbc source with more tasks than tables",
        set_up: JdbcSource.with(&[("tasks.max", "3")]),
        steps: &[],
        proof: &[Write, Arrives],
    },
    Healthy {
        name: "idle jdbc sink",
        set_up: JdbcSink.defaults(),
        steps: &[Write, Arrives],
        proof: &[Write, Arrives],
    },
];
