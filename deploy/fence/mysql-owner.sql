-- Leasehold's fence for MySQL 8.0.29 and MariaDB 10.6, or newer. docs/protect-your-data.md explains it. The owner of a
-- database can run this file without special rights, and running it again changes no data.
--
--   CALL leasehold_fence('account', TOKEN);
--
-- Every user that calls it needs EXECUTE on the database. Remove old rows with leasehold_fence_cleanup. A plain DELETE
-- fails, unless mysql.sql has added the trigger that records the deleted tokens.
--
-- Empty lines separate the statements. The command-line client needs its --delimiter option, as the manual shows.
--
-- The highest token that each lock has had. Names are bytes, because letter case distinguishes locks.
CREATE TABLE IF NOT EXISTS leasehold_fences (
  name VARBINARY(2048) PRIMARY KEY,
  token BIGINT NOT NULL,
  used_at DATETIME NOT NULL DEFAULT CURRENT_TIMESTAMP
) ENGINE = InnoDB;

-- The highest token of any deleted row, by hash of the name. It applies to locks without a row, because tokens rise
-- across all locks. A transaction keeps its bucket share-locked, so with a single one, a cleanup would wait for all.
CREATE TABLE IF NOT EXISTS leasehold_fence_buckets (
  id INT PRIMARY KEY,
  token BIGINT NOT NULL DEFAULT 1,
  deletions BIGINT NOT NULL DEFAULT 0
) ENGINE = InnoDB;

-- The same for all names, in at most one row. Only the trigger of Leasehold 0.4.0 writes it.
CREATE TABLE IF NOT EXISTS leasehold_fence_floor (id INT PRIMARY KEY, token BIGINT NOT NULL) ENGINE = InnoDB;

-- This table stays empty. TRUNCATE runs no trigger, but fails on a table that a foreign key refers to (error 1701).
CREATE TABLE IF NOT EXISTS leasehold_fence_truncate_guard (
  name VARBINARY(2048) PRIMARY KEY,
  id INT,
  CONSTRAINT use_leasehold_fence_cleanup_instead FOREIGN KEY (name) REFERENCES leasehold_fences (name),
  CONSTRAINT leasehold_fence_needs_its_buckets FOREIGN KEY (id) REFERENCES leasehold_fence_buckets (id),
  CONSTRAINT leasehold_fence_needs_its_floor FOREIGN KEY (id) REFERENCES leasehold_fence_floor (id)
) ENGINE = InnoDB;

DROP PROCEDURE IF EXISTS leasehold_fence_upgrade;

-- MySQL can only add a missing column by ignoring the error for an existing one. Each call stores a new call_id. The
-- column is invisible, so that statements without a list of columns, as in a dump of 0.4.0, keep working.
CREATE PROCEDURE leasehold_fence_upgrade() SQL SECURITY INVOKER
BEGIN
  DECLARE CONTINUE HANDLER FOR 1060 DO 0;
  ALTER TABLE leasehold_fences ADD COLUMN call_id BIGINT UNSIGNED NOT NULL DEFAULT 0 INVISIBLE;
END;

CALL leasehold_fence_upgrade();

DROP PROCEDURE leasehold_fence_upgrade;

DROP PROCEDURE IF EXISTS leasehold_fence_check;

CREATE PROCEDURE leasehold_fence_check(lock_name VARBINARY(2048), lock_token BIGINT) MODIFIES SQL DATA SQL SECURITY INVOKER
BEGIN
  DECLARE bucket INT DEFAULT CRC32(lock_name) MOD 65536;
  DECLARE this_call BIGINT UNSIGNED DEFAULT UUID_SHORT();
  DECLARE highest, common_floor, latest_deletions, visible_deletions, visible_floor BIGINT;
  DECLARE last_call BIGINT UNSIGNED;
  DECLARE is_visible BOOLEAN;
  DECLARE old_snapshot VARCHAR(128)
    DEFAULT 'the snapshot may lack the last commit under this lock: roll back, and call leasehold_fence before any read';
  DECLARE CONTINUE HANDLER FOR 1062 DO 0;
  -- With innodb_snapshot_isolation, MariaDB notices an old snapshot itself.
  DECLARE EXIT HANDLER FOR 1020 SIGNAL SQLSTATE '40001' SET MESSAGE_TEXT = old_snapshot;
  -- Outside a transaction, a savepoint ends at once (error 1305), and so would the lock on the row.
  DECLARE EXIT HANDLER FOR 1305
    SIGNAL SQLSTATE '25000' SET MESSAGE_TEXT = 'leasehold_fence needs a transaction: roll back, and begin one first';
  SAVEPOINT leasehold_fence;
  RELEASE SAVEPOINT leasehold_fence;
  -- A frozen holder would otherwise keep the row locked. Only MariaDB has a limit, and it lasts for the connection.
  -- The first of its three timeouts that is set applies. One that differs from the server's is the session's own.
  IF LOCATE('MariaDB', VERSION()) > 0 THEN
    PREPARE leasehold_fence FROM 'BEGIN NOT ATOMIC
      IF @@idle_write_transaction_timeout IN (0, @@GLOBAL.idle_write_transaction_timeout)
        AND @@idle_transaction_timeout IN (0, @@GLOBAL.idle_transaction_timeout)
        AND COALESCE(NULLIF(@@idle_write_transaction_timeout, 0), NULLIF(@@idle_transaction_timeout, 0), @@wait_timeout) > 30
      THEN
        IF @@idle_write_transaction_timeout > 0 THEN SET SESSION idle_write_transaction_timeout = 30;
        ELSE SET SESSION idle_transaction_timeout = 30;
        END IF;
      END IF;
    END';
    EXECUTE leasehold_fence;
    DEALLOCATE PREPARE leasehold_fence;
  END IF;
  -- A locking read returns the latest commit, and a plain read the snapshot, so a difference reveals an old snapshot.
  -- The plain reads come last, so that a new snapshot is taken after the wait. The row must not change before them.
  INSERT INTO leasehold_fences (name, token) VALUES (lock_name, 0) ON DUPLICATE KEY UPDATE token = token;
  SELECT token, call_id INTO highest, last_call FROM leasehold_fences WHERE name = lock_name FOR UPDATE;
  IF highest > 0 THEN
    SELECT COUNT(*) INTO is_visible FROM leasehold_fences WHERE name = lock_name AND token = highest AND call_id = last_call;
  ELSE
    BEGIN
      DECLARE CONTINUE HANDLER FOR 1146 DO 0;
      INSERT INTO leasehold_fence_delete_guard (name) VALUES (lock_name);
    END;
    -- The lock may have had a row that was deleted. Locking a missing bucket would lock its neighbors, too.
    INSERT INTO leasehold_fence_buckets (id) VALUES (bucket);
    SELECT token, deletions INTO highest, latest_deletions FROM leasehold_fence_buckets WHERE id = bucket LOCK IN SHARE MODE;
    SELECT COALESCE(MAX(token), 1) INTO common_floor FROM leasehold_fence_floor LOCK IN SHARE MODE;
    SELECT COALESCE(MAX(deletions), 0) INTO visible_deletions FROM leasehold_fence_buckets WHERE id = bucket;
    SELECT COALESCE(MAX(token), 1) INTO visible_floor FROM leasehold_fence_floor;
    SET is_visible = visible_deletions = latest_deletions AND visible_floor = common_floor;
    SET highest = GREATEST(highest, common_floor);
  END IF;
  IF lock_token IS NULL OR lock_token < highest THEN
    SIGNAL SQLSTATE 'LH001' SET MESSAGE_TEXT = 'stale fencing token: roll back, and acquire the lock again';
  END IF;
  IF NOT is_visible THEN
    SIGNAL SQLSTATE '40001' SET MESSAGE_TEXT = old_snapshot;
  END IF;
  UPDATE leasehold_fences SET token = lock_token, used_at = CURRENT_TIMESTAMP, call_id = this_call WHERE name = lock_name;
END;

DROP PROCEDURE IF EXISTS leasehold_fence_as_installer;

CREATE PROCEDURE leasehold_fence_as_installer(lock_name VARBINARY(2048), lock_token BIGINT) MODIFIES SQL DATA SQL SECURITY DEFINER
  CALL leasehold_fence_check(lock_name, lock_token);

DROP PROCEDURE IF EXISTS leasehold_fence;

-- The parameters take any value, so that an invalid one fails inside the procedure, where the handler applies.
CREATE PROCEDURE leasehold_fence(lock_name LONGBLOB, lock_token LONGTEXT) MODIFIES SQL DATA SQL SECURITY INVOKER
BEGIN
  -- An error ends only its statement, so a caller that catches it could write and commit without the fence. After a
  -- plain ROLLBACK, or a deadlock, its writes would commit one by one. A read-only transaction rejects them until the
  -- caller ends it. That transaction keeps no snapshot, in case a pool passes the connection on as it is.
  DECLARE EXIT HANDLER FOR SQLEXCEPTION
  BEGIN
    BEGIN
      -- An XA transaction rejects ROLLBACK, and a procedure cannot read its ID. Only a disconnect prevents its commit.
      DECLARE EXIT HANDLER FOR SQLEXCEPTION KILL CONNECTION CONNECTION_ID();
      ROLLBACK AND NO CHAIN NO RELEASE;
      SET TRANSACTION ISOLATION LEVEL READ COMMITTED;
      START TRANSACTION READ ONLY;
    END;
    RESIGNAL;
  END;
  BEGIN
    -- Only a caller without rights on the tables (errors 1142 and 1143) depends on the account that installed the fence.
    DECLARE EXIT HANDLER FOR 1142, 1143 CALL leasehold_fence_as_installer(lock_name, lock_token);
    CALL leasehold_fence_check(lock_name, lock_token);
  END;
END;

DROP PROCEDURE IF EXISTS leasehold_fence_cleanup;

-- Deletes the rows that were last used before a time, in short transactions of its own. It skips whatever is in use,
-- and never waits while it has a row locked.
CREATE PROCEDURE leasehold_fence_cleanup(used_before DATETIME) MODIFIES SQL DATA SQL SECURITY INVOKER
BEGIN
  DECLARE old_name VARBINARY(2048);
  DECLARE old_token BIGINT;
  DECLARE bucket, batch_size INT DEFAULT 0;
  DECLARE has_bucket, is_done BOOLEAN DEFAULT FALSE;
  DECLARE old_names CURSOR FOR SELECT name FROM leasehold_fences WHERE used_at < used_before;
  DECLARE CONTINUE HANDLER FOR NOT FOUND SET is_done = TRUE;
  DECLARE CONTINUE HANDLER FOR 1062 DO 0;
  COMMIT;
  SET TRANSACTION ISOLATION LEVEL READ COMMITTED;
  START TRANSACTION;
  OPEN old_names;
  FETCH old_names INTO old_name;
  WHILE NOT is_done DO
    SET bucket = CRC32(old_name) MOD 65536, batch_size = batch_size + 1;
    SELECT COUNT(*) INTO has_bucket FROM leasehold_fence_buckets WHERE id = bucket;
    IF batch_size > 100 OR NOT has_bucket THEN
      COMMIT;
      SET TRANSACTION ISOLATION LEVEL READ COMMITTED;
      START TRANSACTION;
      SET batch_size = 1;
      INSERT INTO leasehold_fence_buckets (id) VALUES (bucket);
    END IF;
    SELECT COUNT(*) INTO has_bucket FROM leasehold_fence_buckets WHERE id = bucket FOR UPDATE SKIP LOCKED;
    SELECT MAX(token) INTO old_token FROM leasehold_fences WHERE name = old_name AND used_at < used_before FOR UPDATE SKIP LOCKED;
    IF has_bucket AND old_token IS NOT NULL THEN
      UPDATE leasehold_fence_buckets SET token = GREATEST(token, old_token), deletions = deletions + 1 WHERE id = bucket;
      BEGIN
        DECLARE CONTINUE HANDLER FOR 1146 DO 0;
        DELETE FROM leasehold_fence_delete_guard WHERE name = old_name;
      END;
      DELETE FROM leasehold_fences WHERE name = old_name;
    END IF;
    FETCH old_names INTO old_name;
  END WHILE;
  COMMIT;
END;

DROP PROCEDURE IF EXISTS leasehold_fence_guard;

-- Without a trigger, a plain DELETE would forget tokens, so a foreign key refers to every row (error 1451). With one,
-- there is no guard, and the procedures ignore that the table is missing (error 1146). This step comes after them, so
-- that calls guard their own rows while it guards the older ones.
CREATE PROCEDURE leasehold_fence_guard() SQL SECURITY INVOKER
BEGIN
  IF EXISTS (
    SELECT 1 FROM information_schema.triggers
      WHERE trigger_schema = DATABASE() AND trigger_name IN ('leasehold_fence_deleted', 'leasehold_fence_installing')
  ) THEN
    DROP TABLE IF EXISTS leasehold_fence_delete_guard;
  ELSE
    CREATE TABLE IF NOT EXISTS leasehold_fence_delete_guard (
      name VARBINARY(2048) PRIMARY KEY,
      CONSTRAINT use_leasehold_fence_cleanup FOREIGN KEY (name) REFERENCES leasehold_fences (name)
    ) ENGINE = InnoDB;
    -- At this level, the statement locks only the rows that it guards.
    SET TRANSACTION ISOLATION LEVEL READ COMMITTED;
    INSERT IGNORE INTO leasehold_fence_delete_guard (name)
      SELECT name FROM leasehold_fences WHERE name NOT IN (SELECT name FROM leasehold_fence_delete_guard);
  END IF;
END;

CALL leasehold_fence_guard();

DROP PROCEDURE leasehold_fence_guard;
