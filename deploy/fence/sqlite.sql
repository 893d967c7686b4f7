-- Leasehold's fence for SQLite. docs/protect-your-data.md explains it. Running this file again changes no data.
--
--   INSERT INTO leasehold_fence VALUES ('account', TOKEN);
--
-- Empty lines separate the statements. Their order ensures that a partial installation is never weaker than a whole one.
--
-- The highest token that each lock has had.
CREATE TABLE IF NOT EXISTS leasehold_fences (
  name TEXT PRIMARY KEY NOT NULL,
  token INTEGER NOT NULL,
  used_at TEXT NOT NULL DEFAULT CURRENT_TIMESTAMP
);

-- The highest token of any deleted row. It applies to every lock without a row, because tokens rise across all locks.
CREATE TABLE IF NOT EXISTS leasehold_fence_floor (id INTEGER PRIMARY KEY CHECK (id = 1), token INTEGER NOT NULL);

CREATE TRIGGER IF NOT EXISTS leasehold_raise_fence_floor AFTER DELETE ON leasehold_fences
BEGIN
  INSERT INTO leasehold_fence_floor VALUES (1, OLD.token) ON CONFLICT (id) DO UPDATE SET token = max(token, excluded.token);
END;

-- SQLite has no stored functions, so an insert into this view runs the check.
CREATE VIEW IF NOT EXISTS leasehold_fence AS SELECT name, token FROM leasehold_fences;

CREATE TRIGGER IF NOT EXISTS leasehold_check_fence INSTEAD OF INSERT ON leasehold_fence
BEGIN
  SELECT RAISE(ABORT, 'stale fencing token: roll back, and acquire the lock again')
  WHERE coalesce(CAST(NEW.token AS INTEGER), 0) < coalesce(
    (SELECT token FROM leasehold_fences WHERE name = CAST(NEW.name AS TEXT)),
    (SELECT token FROM leasehold_fence_floor),
    1
  );
  INSERT INTO leasehold_fences (name, token) VALUES (CAST(NEW.name AS TEXT), CAST(NEW.token AS INTEGER))
    ON CONFLICT (name) DO UPDATE SET token = excluded.token, used_at = CURRENT_TIMESTAMP;
END;

-- The triggers of Leasehold 0.4.0. The new ones have other names, so that the fence works throughout an installation.
DROP TRIGGER IF EXISTS leasehold_fence_deleted;

DROP TRIGGER IF EXISTS leasehold_fence_check;
