CREATE EXTENSION hstore;
CREATE EXTENSION ltree;
CREATE EXTENSION citext;
CREATE EXTENSION isn;
CREATE TYPE mood AS ENUM ('sad', 'happy', 'it''s');
ALTER TYPE mood ADD VALUE 'ok' BEFORE 'happy';
CREATE SCHEMA other;
CREATE TYPE other."Size" AS ENUM ('S', 'L');
CREATE TYPE pair AS (a int, b text);
CREATE DOMAIN price AS numeric(6,2);
CREATE DOMAIN net_price AS price NOT NULL DEFAULT 1;
CREATE DOMAIN amount AS numeric;
CREATE DOMAIN code AS varchar(5);
CREATE DOMAIN moment AS timestamptz(2);
CREATE DOMAIN flags AS bit(3);
CREATE DOMAIN prices AS numeric(6,2)[];
CREATE DOMAIN other.quantity AS int;
CREATE DOMAIN feeling AS mood;
-- Stand-ins for the types of PostGIS and pgvector, which Debezium recognizes by name. They return their input text.
DO $$
DECLARE name text;
BEGIN
  FOREACH name IN ARRAY '{geometry,geography,vector,halfvec,sparsevec}'::text[] LOOP
    EXECUTE format('CREATE TYPE %1$s;
      CREATE FUNCTION %1$s_in(cstring) RETURNS %1$s LANGUAGE internal IMMUTABLE STRICT AS ''textin'';
      CREATE FUNCTION %1$s_out(%1$s) RETURNS cstring LANGUAGE internal IMMUTABLE STRICT AS ''textout'';
      CREATE TYPE %1$s (INPUT = %1$s_in, OUTPUT = %1$s_out, TYPMOD_IN = bittypmodin, LIKE = text, DELIMITER = %2$L)',
      name, CASE WHEN name LIKE 'geo%' THEN ':' ELSE ',' END);
  END LOOP;
END $$;
