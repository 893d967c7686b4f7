-- Leasehold's fence for PostgreSQL. docs/protect-your-data.md explains it. Running this file again changes no data.
--
--   SELECT leasehold_fence('account', TOKEN);
--
-- It installs into the current schema. Every role that calls the fence or deletes its rows needs SELECT, INSERT and
-- UPDATE on both tables. The file is one statement, so it takes effect completely or not at all.
DO $install$
DECLARE
  own_search_path text := ' SET search_path = ' || quote_ident(current_schema()) || ', pg_temp';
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
    idle_limit interval := current_setting('idle_in_transaction_session_timeout');
    highest bigint;
  BEGIN
    -- A frozen holder would otherwise keep the row locked. A limit that is not the whole server's stays as it is.
    IF idle_limit > '30s' THEN
      SELECT '0' INTO idle_limit FROM pg_settings WHERE name = 'idle_in_transaction_session_timeout'
        AND source NOT IN ('session', 'client', 'user', 'database', 'database user');
    END IF;
    IF idle_limit = '0' THEN
      PERFORM set_config('idle_in_transaction_session_timeout', '30s', true);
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
  -- The functions use the tables of their own schema, whatever the caller's search path is.
  EXECUTE 'ALTER FUNCTION leasehold_fence(text, bigint)' || own_search_path;
  EXECUTE 'ALTER FUNCTION leasehold_raise_fence_floor()' || own_search_path;
  -- Replacing the trigger would block all callers behind the longest open transaction.
  IF NOT EXISTS (SELECT FROM pg_trigger WHERE tgrelid = 'leasehold_fences'::regclass AND tgname = 'leasehold_fence_deleted') THEN
    CREATE TRIGGER leasehold_fence_deleted AFTER DELETE ON leasehold_fences REFERENCING OLD TABLE AS deleted
      FOR EACH STATEMENT EXECUTE FUNCTION leasehold_raise_fence_floor();
  END IF;
END $install$;
