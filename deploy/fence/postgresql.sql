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
    idle_limit interval := current_setting('idle_in_transaction_session_timeout');
    is_postgres_js boolean := current_setting('application_name') = 'postgres.js';
    highest bigint;
    -- What is blanked out of a statement. A quoted name may look like either, so it is captured and put back.
    strings_and_comments CONSTANT text := $re$(("[^"]*")+)|'[^']*'|\m[eE]'([^'\\]|\\.|'')*'|[$]\w*[$][^$]*[$]\w*[$]$re$
      || $re$|[-][-][^\n]*|/[*]([^*]|[*]+[^*/])*[*]+/$re$;
    blank CONSTANT text := $re$\1 $re$;
    one_query CONSTANT text := $re$^[\s(]*(select|values|with)\M[^;']*[\s;]*\Z$re$;
    -- A word, quoted (group 2) or not (group 4). An alias or a type (group 1) and a qualifier (group 6) do no work.
    any_word CONSTANT text := $re$(?i)(as\s+|::\s*)?(?:"(([^"]|"")+)"|(([\w$]|[^\x01-\x7f])+))(\s*[.])?$re$;
    -- SQL's EXECUTE with the name of its statement, and what precedes that statement in PREPARE.
    only_execute CONSTANT text := $re$(?i)^\s*execute\s+(\w+|"[^"]+")[^;]*[\s;]*\Z$re$;
    prepare_as CONSTANT text := $re$(?i)^\s*prepare\s+(\w+|"[^"]+")\s*([(]([^()]|[(][^()]*[)])*[)])?\s*as\M$re$;
    query text;
    prepared_name text;
    words name[];
  BEGIN
    -- With autocommit, the row would be unlocked before the caller reads or writes anything. A function cannot see
    -- whether BEGIN was sent, so it records this statement's time, and leasehold_fence_committed rejects a commit that
    -- no other statement precedes. A transaction that has already written, or a statement that does more, such as an
    -- UPDATE or a whole transaction in one string, has work that the call protects.
    IF txid_current_if_assigned() IS NULL THEN
      query := regexp_replace(current_query(), strings_and_comments, blank, 'g');
      prepared_name := substring(query FROM only_execute);
      IF prepared_name IS NOT NULL THEN
        SELECT regexp_replace(regexp_replace(statement, strings_and_comments, blank, 'g'), prepare_as, '') INTO query
          FROM pg_prepared_statements WHERE name = (parse_ident(prepared_name))[1];
      END IF;
      -- A lone call is one query that names no table or view, and no other function that could use one. That leaves
      -- PostgreSQL's own functions, except the volatile ones and those that export tables as XML.
      words := ARRAY(
        SELECT coalesce(replace(word[2], '""', '"'), lower(word[4] COLLATE "C"))
          FROM regexp_matches(query, any_word, 'g') AS word WHERE query ~* one_query AND word[1] IS NULL AND word[6] IS NULL
      );
      IF 'leasehold_fence' = ANY (words) AND NOT EXISTS (
        SELECT FROM pg_class WHERE relname = ANY (words) UNION ALL
        SELECT FROM pg_proc WHERE proname = ANY (words) AND proname <> 'leasehold_fence'
          AND (pronamespace <> 'pg_catalog'::regnamespace OR provolatile = 'v' OR proname ~ '_to_xml')
      ) THEN
        PERFORM set_config('leasehold.lone_call_at', extract(epoch FROM statement_timestamp())::text, true);
        -- After SET CONSTRAINTS ALL IMMEDIATE, the trigger would run in this statement, and mistake that for the commit.
        SET CONSTRAINTS leasehold_fence_committed DEFERRED;
        -- postgres.js 3.4.7 drops an error that follows a statement's result, so the trigger must run now. It ends
        -- an implicit transaction after each statement: one that began with this Parse or Bind contains nothing else.
        IF is_postgres_js THEN
          IF (current_query(), now()) IN (
            SELECT statement, prepare_time FROM pg_prepared_statements UNION ALL SELECT statement, creation_time FROM pg_cursors
          ) THEN
            SET CONSTRAINTS leasehold_fence_committed IMMEDIATE;
          END IF;
        END IF;
      END IF;
    END IF;
    -- A frozen holder would otherwise keep the row locked. A limit that is not the whole server's stays as it is.
    IF idle_limit > '30s' THEN
      SELECT '0' INTO idle_limit FROM pg_settings WHERE name = 'idle_in_transaction_session_timeout'
        AND source NOT IN ('session', 'client', 'user', 'database', 'database user');
    END IF;
    -- After a disconnect, postgres.js 3 sends the rest of the transaction over a new connection, without the fence.
    -- Version 4 has the same name. With both, a frozen holder blocks its successor instead, which is safe.
    IF idle_limit = '0' AND NOT is_postgres_js THEN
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
  CREATE OR REPLACE FUNCTION leasehold_require_transaction() RETURNS trigger LANGUAGE plpgsql AS $$
  BEGIN
    -- Every later statement, including COMMIT, has a later time. The Sync that ends an implicit transaction has none.
    IF current_setting('leasehold.lone_call_at', true) = extract(epoch FROM statement_timestamp())::text THEN
      RAISE invalid_transaction_state USING MESSAGE = 'leasehold_fence needs a transaction: begin one first',
        HINT = 'With autocommit, the call protects nothing. Send BEGIN, the call, your statements and COMMIT over one connection.';
    END IF;
    RETURN NULL;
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
