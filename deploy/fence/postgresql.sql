-- Leasehold's fence for PostgreSQL. docs/protect-your-data.md explains it. Running this file again changes no data.
--
--   SELECT leasehold_fence('account', TOKEN);
--
-- It installs into the current schema. Every role that calls the fence or deletes its rows needs SELECT, INSERT and
-- UPDATE on both tables. The file is one statement, so it takes effect completely or not at all.
DO $install$
DECLARE
  own_search_path text := ' SET search_path = ' || quote_ident(current_schema()) || ', pg_temp';
  keep_tokens text := ' EXECUTE FUNCTION leasehold_keep_truncated_tokens()';
  fence_table text;
BEGIN
  -- The highest token that each lock has had.
  CREATE TABLE IF NOT EXISTS leasehold_fences (
    name text PRIMARY KEY,
    token bigint NOT NULL,
    used_at timestamptz NOT NULL DEFAULT now()
  );
  -- The highest token of any deleted row. It applies to every lock without a row, because tokens rise across all locks.
  CREATE TABLE IF NOT EXISTS leasehold_fence_floor (id int PRIMARY KEY CHECK (id = 1), token bigint NOT NULL);
  CREATE OR REPLACE FUNCTION leasehold_fence(lock_name text, lock_token bigint) RETURNS bigint LANGUAGE plpgsql AS $$
  DECLARE
    highest bigint;
  BEGIN
    -- With autocommit, the row would be unlocked before the caller reads or writes anything. A function cannot see
    -- whether BEGIN was sent, so it records this statement's time, and leasehold_require_transaction decides at the
    -- commit. A transaction that wrote before its first call has work that the call protects, and needs no such check.
    IF txid_current_if_assigned() IS NULL OR current_setting('leasehold.lone_call_at', true) <> '' THEN
      PERFORM set_config('leasehold.lone_call_at', extract(epoch FROM statement_timestamp())::text, true);
      -- After SET CONSTRAINTS ALL IMMEDIATE, the trigger would run in this statement instead of at the commit.
      SET CONSTRAINTS leasehold_fence_committed DEFERRED;
    END IF;
    -- Every call writes the row, so that a transaction whose snapshot lacks this call fails instead of reading old data.
    IF current_setting('transaction_isolation') IN ('read committed', 'read uncommitted') THEN
      INSERT INTO leasehold_fences AS fence VALUES (lock_name, 0)
        ON CONFLICT (name) DO UPDATE SET used_at = now() RETURNING fence.token INTO highest;
    ELSE
      -- This block costs a subtransaction, which the default isolation level does not need.
      BEGIN
        INSERT INTO leasehold_fences AS fence VALUES (lock_name, 0)
          ON CONFLICT (name) DO UPDATE SET used_at = now() RETURNING fence.token INTO highest;
        IF highest = 0 THEN
          -- The lock may have had a row since the snapshot. These statements fail if any deletion has committed since
          -- then. They are rolled back at once, because their locks would make a cleanup wait for this transaction.
          BEGIN
            PERFORM FROM leasehold_fence_floor FOR SHARE SKIP LOCKED;
            INSERT INTO leasehold_fence_floor SELECT 1, 1 WHERE NOT EXISTS (SELECT FROM leasehold_fence_floor)
              ON CONFLICT DO NOTHING;
            RAISE SQLSTATE 'LH000';
          EXCEPTION WHEN SQLSTATE 'LH000' THEN
            NULL;
          END;
        END IF;
      EXCEPTION WHEN serialization_failure THEN
        RAISE serialization_failure USING MESSAGE = SQLERRM,
          HINT = 'The snapshot may lack the last commit under this lock. Roll back, and call leasehold_fence before any read.';
      END;
    END IF;
    IF highest = 0 THEN
      SELECT greatest(max(token), 1) INTO highest FROM leasehold_fence_floor;
    END IF;
    IF lock_token IS NULL OR lock_token < highest THEN
      RAISE SQLSTATE 'LH001' USING HINT = 'Roll back, and acquire the lock again.', MESSAGE = concat(
        'stale fencing token ', coalesce(lock_token::text, '<NULL>'), ' for lock "', lock_name, '": the highest is ', highest
      );
    END IF;
    UPDATE leasehold_fences SET token = lock_token WHERE name = lock_name AND token <> lock_token;
    RETURN lock_token;
  END $$;
  CREATE OR REPLACE FUNCTION leasehold_raise_fence_floor() RETURNS trigger LANGUAGE plpgsql AS $$
  BEGIN
    -- This writes even if the floor does not rise, so that a transaction with an older snapshot notices the deletion.
    INSERT INTO leasehold_fence_floor AS previous SELECT 1, max(token) FROM deleted HAVING count(*) > 0
      ON CONFLICT (id) DO UPDATE SET token = greatest(previous.token, excluded.token);
    RETURN NULL;
  END $$;
  -- Runs at the commit, once for each call. It rejects a transaction that has no COMMIT statement after its last call,
  -- and has used no table but the fence's own. The caller's work can then only follow the commit, without protection.
  CREATE OR REPLACE FUNCTION leasehold_require_transaction() RETURNS trigger LANGUAGE plpgsql AS $$
  DECLARE
    last_call_at CONSTANT text := current_setting('leasehold.lone_call_at', true);
    first_user_oid CONSTANT oid := 16384;
  BEGIN
    -- The trigger has already found a table for another call.
    IF last_call_at = '' THEN
      RETURN NULL;
    END IF;
    -- An ordinary transaction ends here, because its COMMIT has a later time than the call. All statements of one string
    -- have the same time. The Sync message that commits a pipeline without BEGIN is no statement, and has no text.
    IF last_call_at <> extract(epoch FROM statement_timestamp())::text AND current_query() IS NOT NULL THEN
      RETURN NULL;
    END IF;
    -- A statement, string or pipeline can be a whole transaction. Each table that it has used is still locked. Catalogs
    -- do not count, because drivers and this query read them. Neither do predicate locks, which outlast a transaction.
    -- Indexes and TOAST tables (kinds i and t) are locked with their table. A table that was just dropped has no row.
    IF EXISTS (
      SELECT FROM pg_locks WHERE pid = pg_backend_pid() AND relation >= first_user_oid AND mode <> 'SIReadLock' AND (
        SELECT relname IN ('leasehold_fences', 'leasehold_fence_floor') OR relkind IN ('i', 't') FROM pg_class WHERE oid = relation
      ) IS NOT TRUE
    ) THEN
      PERFORM set_config('leasehold.lone_call_at', '', true);
      RETURN NULL;
    END IF;
    -- SET CONSTRAINTS ALL IMMEDIATE runs this trigger too, and the work may still follow. So the trigger queues itself
    -- once more, for the commit, which may be the current one. That event differs from a call's by its later used_at.
    IF NEW.used_at = now() THEN
      SET CONSTRAINTS leasehold_fence_committed DEFERRED;
      UPDATE leasehold_fences SET used_at = now() + interval '1 microsecond' WHERE name = NEW.name;
      IF FOUND THEN
        RETURN NULL;
      END IF;
    END IF;
    RAISE invalid_transaction_state USING MESSAGE = 'leasehold_fence needs a transaction: begin one first',
      HINT = 'With autocommit, the call protects nothing. Send BEGIN, the call, your statements and COMMIT one by one, over one connection.';
  END $$;
  -- One TRUNCATE can empty both tables, so the highest token of each is set aside before it, and stored after it.
  CREATE OR REPLACE FUNCTION leasehold_keep_truncated_tokens() RETURNS trigger LANGUAGE plpgsql AS $$
  DECLARE
    setting CONSTANT text := 'leasehold.highest_of_' || TG_RELID;
    highest bigint;
  BEGIN
    IF current_setting('transaction_isolation') NOT IN ('read committed', 'read uncommitted') THEN
      RAISE feature_not_supported USING HINT = 'Use READ COMMITTED, or DELETE FROM leasehold_fences.',
        MESSAGE = concat('cannot truncate ', TG_TABLE_NAME, ': the fence would forget tokens that are newer than the snapshot');
    ELSIF TG_WHEN = 'BEFORE' THEN
      EXECUTE 'SELECT coalesce(max(token), 0) FROM ' || TG_RELID::regclass INTO highest;
      PERFORM set_config(setting, highest::text, true);
    ELSIF current_setting(setting) <> '0' THEN
      INSERT INTO leasehold_fence_floor AS previous VALUES (1, current_setting(setting)::bigint)
        ON CONFLICT (id) DO UPDATE SET token = greatest(previous.token, excluded.token);
    END IF;
    RETURN NULL;
  END $$;
  -- The functions use the tables of their own schema, whatever the caller's search path is.
  EXECUTE 'ALTER FUNCTION leasehold_fence(text, bigint)' || own_search_path;
  EXECUTE 'ALTER FUNCTION leasehold_raise_fence_floor()' || own_search_path;
  EXECUTE 'ALTER FUNCTION leasehold_require_transaction()' || own_search_path;
  EXECUTE 'ALTER FUNCTION leasehold_keep_truncated_tokens()' || own_search_path;
  -- Replacing a trigger would block all callers behind the longest open transaction.
  IF NOT EXISTS (SELECT FROM pg_trigger WHERE tgrelid = 'leasehold_fences'::regclass AND tgname = 'leasehold_fence_deleted') THEN
    CREATE TRIGGER leasehold_fence_deleted AFTER DELETE ON leasehold_fences REFERENCING OLD TABLE AS deleted
      FOR EACH STATEMENT EXECUTE FUNCTION leasehold_raise_fence_floor();
  END IF;
  IF NOT EXISTS (SELECT FROM pg_trigger WHERE tgrelid = 'leasehold_fences'::regclass AND tgname = 'leasehold_fence_committed') THEN
    CREATE CONSTRAINT TRIGGER leasehold_fence_committed AFTER INSERT OR UPDATE OF used_at ON leasehold_fences
      DEFERRABLE INITIALLY DEFERRED FOR EACH ROW WHEN (current_setting('leasehold.lone_call_at', true) <> '')
      EXECUTE FUNCTION leasehold_require_transaction();
  END IF;
  FOREACH fence_table IN ARRAY ARRAY['leasehold_fences', 'leasehold_fence_floor'] LOOP
    IF NOT EXISTS (SELECT FROM pg_trigger WHERE tgrelid = fence_table::regclass AND tgname = 'leasehold_fence_truncated') THEN
      EXECUTE 'CREATE TRIGGER leasehold_fence_truncating BEFORE TRUNCATE ON ' || fence_table || keep_tokens;
      EXECUTE 'CREATE TRIGGER leasehold_fence_truncated AFTER TRUNCATE ON ' || fence_table || keep_tokens;
    END IF;
  END LOOP;
END $install$;
