CREATE TABLE items (
    id int PRIMARY KEY, Label varchar(40) DEFAULT 'none', padded char(4), flag boolean, small tinyint unsigned,
    big bigint unsigned, single float, wide double, price decimal(12,3), raw varbinary(8), bits bit(10), day date,
    clock time(6), stamp datetime(6), instant timestamp(3) NULL, era year, doc json, feeling enum('sad', 'so so'),
    tags set('a', 'b'), latin varchar(8) CHARACTER SET latin1) CHARACTER SET utf8mb4 COLLATE utf8mb4_bin;
INSERT INTO items VALUES
    (1, 'naïve "名前" 🙂\\\n', 'a', true, 255, 9007199254740993, 0.1, 1e21, -19.990, x'00ff80', b'1000000001',
     '2024-02-29', '23:59:59.999999', '2024-03-31 02:30:00.123456', '2024-10-27 02:30:00.5', 2155,
     '{"b": [1.0, null], "a": "x"}', 'so so', 'b,a', 'é€'),
    (2, '', '', false, 0, 0, 3.4e38, -1e-7, 0, '', 0, '1500-03-01', '00:00', '1969-12-31 23:59:59.999',
     '1970-01-01 00:00:01', 1901, 'null', 'sad', '', ' ');
INSERT INTO items (id, Label) VALUES (3, NULL);
