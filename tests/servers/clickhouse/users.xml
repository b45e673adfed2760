<clickhouse>
    <profiles>
        <default/>
        <!-- Settings that a copy must override. -->
        <awkward>
            <aggregate_functions_null_for_empty>1</aggregate_functions_null_for_empty>
            <data_type_default_nullable>1</data_type_default_nullable>
            <final>1</final>
            <join_use_nulls>1</join_use_nulls>
            <max_table_size_to_drop>1</max_table_size_to_drop>
        </awkward>
        <restricted>
            <force_primary_key>1</force_primary_key>
            <max_rows_to_read>5000</max_rows_to_read>
        </restricted>
    </profiles>
    <users>
        <!-- clickhouse-local logs in as this user, without a password. -->
        <default>
            <password/>
        </default>
        <app>
            <password>secret</password>
        </app>
        <!-- The privileges that the manual lists, for the databases whose names start with `limited`. -->
        <limited>
            <profile>awkward</profile>
            <password>secret</password>
            <grants>
                <query>GRANT SELECT, INSERT, ALTER TABLE, CREATE DATABASE, CREATE TABLE, CREATE VIEW, DROP TABLE, DROP VIEW, OPTIMIZE ON limited*.*</query>
                <query>GRANT TABLE ENGINE ON ReplacingMergeTree</query>
            </grants>
        </limited>
        <!-- Can also see that the server is in no cluster. -->
        <informed>
            <password>secret</password>
            <grants>
                <query>GRANT ALL ON limited*.*</query>
                <query>GRANT TABLE ENGINE ON ReplacingMergeTree</query>
                <query>GRANT SELECT ON system.clusters</query>
            </grants>
        </informed>
        <!-- Has limits in its profile, and cannot remove tombstones. -->
        <restricted>
            <profile>restricted</profile>
            <password>secret</password>
            <grants>
                <query>GRANT SELECT, INSERT, ALTER TABLE, CREATE DATABASE, CREATE TABLE, CREATE VIEW, DROP TABLE, DROP VIEW ON limited*.*</query>
                <query>GRANT TABLE ENGINE ON ReplacingMergeTree</query>
            </grants>
        </restricted>
        <analyst>
            <password>secret</password>
            <grants>
                <query>GRANT SELECT ON limited_shop.orders</query>
            </grants>
        </analyst>
    </users>
</clickhouse>
