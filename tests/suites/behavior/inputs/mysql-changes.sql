INSERT INTO items SELECT 4, Label, padded, flag, small, big, single, wide, price, raw, bits, day, clock, stamp, instant,
    era, doc, feeling, tags, latin FROM items WHERE id = 1;
UPDATE items SET id = 5 WHERE id = 2;
DELETE FROM items WHERE id = 1;
UPDATE items SET price = 0.001, day = '0000-00-00' WHERE id = 3;
