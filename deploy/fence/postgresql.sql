-- Leasehold's fence for PostgreSQL. docs/protect-your-data.md explains it. Running this file again changes no data.
--
--   SELECT leasehold_fence('account', :token);
--
-- Every role that calls it needs SELECT, INSERT and UPDATE on both tables.

-- The highest token that each lock has had.
CREATE TABLE IF NOT EXISTS leasehold_fences (
  name text PRIMARY KEY,
  token bigint NOT NULL,
  used_at timestamptz NOT NULL DEFAULT now()
);

-- The highest token of any deleted row. It applies to every lock without a row, because tokens rise across all locks.
CREATE TABLE IF NOT EXISTS leasehold_fence_floor (id int PRIMARY KEY CHECK (id = 1), token bigint NOT NULL);
INSERT INTO leasehold_fence_floor VALUES (1, 1) ON CONFLICT DO NOTHING;

CREATE OR REPLACE FUNCTION leasehold_fence(lock_name text, lock_token bigint) RETURNS bigint LANGUAGE plpgsql AS $$
DECLARE
  highest bigint;
BEGIN
  -- A frozen holder would otherwise keep the row locked for ever. The setting ends with the transaction.
  IF current_setting('idle_in_transaction_session_timeout') = '0' THEN
    PERFORM set_config('idle_in_transaction_session_timeout', '30s', true);
  END IF;
  -- This always writes, so that a waiting transaction with an older snapshot fails instead of reading old data.
  INSERT INTO leasehold_fences AS fence VALUES (lock_name, 0)
    ON CONFLICT (name) DO UPDATE SET used_at = now() RETURNING fence.token INTO highest;
  IF highest = 0 THEN
    SELECT token INTO STRICT highest FROM leasehold_fence_floor FOR SHARE;
  END IF;
  IF lock_token IS NULL OR lock_token < highest THEN
    RAISE 'stale fencing token % for lock "%": the highest is %', lock_token, lock_name, highest
      USING ERRCODE = 'LH001', HINT = 'Roll back, and acquire the lock again.';
  END IF;
  UPDATE leasehold_fences SET token = lock_token WHERE name = lock_name AND token <> lock_token;
  RETURN lock_token;
END $$;

CREATE OR REPLACE FUNCTION leasehold_raise_fence_floor() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
  UPDATE leasehold_fence_floor SET token = greatest(token, (SELECT max(deleted.token) FROM deleted));
  RETURN NULL;
END $$;

DROP TRIGGER IF EXISTS leasehold_fence_deleted ON leasehold_fences;
CREATE TRIGGER leasehold_fence_deleted AFTER DELETE ON leasehold_fences REFERENCING OLD TABLE AS deleted
  FOR EACH STATEMENT EXECUTE FUNCTION leasehold_raise_fence_floor();
