CREATE EXTENSION hstore;
CREATE TYPE mood AS ENUM ('sad', 'so so');
CREATE TABLE items (
    id int PRIMARY KEY, "Label" varchar(40) DEFAULT 'none', padded char(4), flag boolean, small smallint, big bigint,
    single real, wide double precision, price numeric(12,3), free numeric, raw bytea, day date, clock time,
    stamp timestamp, instant timestamptz, span interval, doc jsonb, token uuid, feeling mood, tags text[], pairs hstore);
INSERT INTO items VALUES
    (1, E'naïve "名前" 🙂\\\n', 'a', true, -32768, 9007199254740993, 0.1, 1e21, -19.990, 0.000000123, '\x00ff80',
     '2024-02-29', '23:59:59.999999', '2024-03-31 02:30:00.123456', '2024-10-27 02:30:00.5+05:45', '1 mon -2 days 3 s',
     '{"b": [1.0, null], "a": "x"}', 'A0EEBC99-9C0B-4EF8-BB6D-6BB9BD380A11', 'so so', '{"a,b",""," "}', 'k=>v'),
    (2, '', '', false, 0, -9223372036854775808, 3.4e38, -1e-7, 0, 100, '', '1500-03-01', '00:00',
     '1969-12-31 23:59:59.999', '1900-01-01 00:00+00', '0', 'null', NULL, 'sad', '{}', '');
INSERT INTO items (id, "Label") VALUES (3, NULL);
