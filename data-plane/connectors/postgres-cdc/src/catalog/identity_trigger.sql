-- This event trigger sets a replica identity when DDL leaves a published table without one, so that updates and deletes
-- keep working. It runs as the DDL's own role, and alters only tables that the DDL has locked. Installing it needs a superuser.
-- To remove it: DROP SCHEMA {name} CASCADE;
DO $install$ BEGIN
SET LOCAL client_min_messages = warning;
DROP SCHEMA IF EXISTS {name} CASCADE;
CREATE SCHEMA {name};
CREATE FUNCTION {name}.keep_replica_identity() RETURNS event_trigger LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp SET jit = off SET enable_seqscan = off SET plan_cache_mode = force_generic_plan AS $function$
DECLARE
  own_publication oid; named oid[]; locked oid[]; full_parents oid[]; t record;
  has_children bool; is_published bool; omits_column bool; wanted text;
BEGIN
  -- Almost any DROP can cascade to a key's column or index.
  IF tg_tag NOT LIKE 'DROP%' AND tg_tag NOT IN ('CREATE TABLE', 'CREATE TABLE AS', 'SELECT INTO', 'CREATE SCHEMA', 'ALTER TABLE') THEN
    RETURN;
  END IF;
  SELECT oid INTO own_publication FROM pg_publication WHERE pubname = {publication} AND (pubupdate OR pubdelete);
  IF NOT FOUND THEN RETURN; END IF;
  SELECT array_agg(objid), bool_or((SELECT relhassubclass FROM pg_class WHERE oid = objid)) INTO named, has_children
  FROM pg_event_trigger_ddl_commands() WHERE object_type = 'table';
  -- Such commands do not report all the tables that they change.
  IF has_children OR tg_tag LIKE 'DROP%' THEN
    locked := ARRAY(SELECT relation FROM pg_locks WHERE pid = pg_backend_pid() AND mode = 'AccessExclusiveLock');
  END IF;
  -- A new partition's own key does not identify the rows of a keyless parent, so it follows the other partitions.
  full_parents := ARRAY(SELECT parent FROM unnest(named || ARRAY(SELECT inhparent FROM pg_inherits WHERE inhrelid = ANY (named))) parent
    WHERE CASE WHEN NOT EXISTS (SELECT FROM pg_index WHERE indrelid = parent AND indisprimary) THEN EXISTS (
      SELECT FROM pg_inherits WHERE inhparent = parent AND (SELECT relispartition AND relreplident = 'f' FROM pg_class WHERE oid = inhrelid) OFFSET 0) END);
  FOR t IN
    SELECT c.oid, c.relreplident = 'f' AS is_full, k.has_key, k.has_identity,
      (SELECT bool_or(inhparent = ANY (full_parents) AND age(xmin) <= 0) FROM pg_inherits WHERE inhrelid = c.oid) AS joins_full_partitions
    FROM pg_class c, LATERAL (
      SELECT bool_or(indisprimary) IS TRUE AS has_key,
        bool_or(c.relreplident = 'd' AND indisprimary OR c.relreplident = 'i' AND indisreplident) IS TRUE AS has_identity
      FROM pg_index WHERE indrelid = c.oid AND indisvalid AND indimmediate) k
    WHERE c.oid = ANY (coalesce(locked, named)) AND c.relkind = 'r' AND c.relpersistence = 'p'
      AND (c.relreplident <> 'f' OR EXISTS (SELECT FROM pg_attribute WHERE attrelid = ANY (named) AND attgenerated <> ''))
  LOOP
    CONTINUE WHEN t.has_identity AND t.joins_full_partitions IS NOT TRUE;
    -- The server also rejects writes if any publication omits a column of a full identity.
    SELECT bool_or(p.oid = own_publication), bool_or(to_jsonb(r) ->> 'prattrs' IS NOT NULL OR EXISTS (
      SELECT FROM pg_attribute WHERE attrelid = t.oid AND NOT attisdropped AND attgenerated <> ''
        AND attgenerated::text <> to_jsonb(p) ->> 'pubgencols')) INTO is_published, omits_column
    FROM pg_publication p JOIN pg_class c ON c.oid = ANY (t.oid || ARRAY(SELECT relid::oid FROM pg_partition_ancestors(t.oid)))
    LEFT JOIN pg_publication_rel r ON r.prpubid = p.oid AND r.prrelid = c.oid
    WHERE (p.pubupdate OR p.pubdelete) AND (p.puballtables OR r.oid IS NOT NULL{or_in_schema});
    wanted := CASE
      WHEN NOT omits_column AND (t.is_full OR t.joins_full_partitions OR NOT t.has_key) THEN 'FULL'
      WHEN t.has_key AND NOT t.has_identity THEN 'DEFAULT' END;
    CONTINUE WHEN is_published IS NOT TRUE OR wanted IS NULL OR (t.is_full AND wanted = 'FULL');
    locked := coalesce(locked, ARRAY(SELECT relation FROM pg_locks WHERE pid = pg_backend_pid() AND mode = 'AccessExclusiveLock'));
    IF t.oid = ANY (locked) THEN
      EXECUTE format('ALTER TABLE %s REPLICA IDENTITY %s', t.oid::regclass, wanted);
      RAISE NOTICE '{name} set REPLICA IDENTITY % on the published table %', wanted, concat(t.oid::regclass, CASE WHEN NOT t.has_key THEN
        format('; once it and any partitioned parent have a primary key, run ALTER TABLE %s REPLICA IDENTITY DEFAULT', t.oid::regclass) END);
    END IF;
  END LOOP;
EXCEPTION WHEN OTHERS THEN
  RAISE WARNING '{name} could not set a replica identity, so updates and deletes may fail: %', SQLERRM;
END $function$;
CREATE EVENT TRIGGER {name} ON ddl_command_end EXECUTE FUNCTION {name}.keep_replica_identity();
ALTER EVENT TRIGGER {name} ENABLE ALWAYS;
EXCEPTION WHEN insufficient_privilege THEN
  RAISE WARNING 'the event trigger was not installed, because that needs a superuser: %', SQLERRM;
END $install$;
