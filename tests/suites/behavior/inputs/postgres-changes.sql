INSERT INTO items SELECT (jsonb_populate_record(items, '{"id": 4}')).* FROM items WHERE id = 1;
UPDATE items SET id = 5 WHERE id = 2;
DELETE FROM items WHERE id = 1;
UPDATE items SET price = 0.001 WHERE id = 3;
