-- Leasehold's fence for MySQL and MariaDB. docs/protect-your-data.md explains it. Run this file with the command-line
-- client, as an administrator: with a binary log, only they can create a trigger. Running it again changes no data.
--
--   CALL leasehold_fence('account', :token);
--
-- Every user that calls it needs EXECUTE on the database. A grant on the procedure alone is lost if this file runs again.

-- The highest token that each lock has had. Names are bytes, because letter case distinguishes locks.
CREATE TABLE IF NOT EXISTS leasehold_fences (
  name VARBINARY(2048) PRIMARY KEY,
  token BIGINT NOT NULL,
  used_at DATETIME NOT NULL DEFAULT CURRENT_TIMESTAMP
) ENGINE = InnoDB;

-- The highest token of any deleted row. It applies to every lock without a row, because tokens rise across all locks.
CREATE TABLE IF NOT EXISTS leasehold_fence_floor (id INT PRIMARY KEY, token BIGINT NOT NULL) ENGINE = InnoDB;
INSERT IGNORE INTO leasehold_fence_floor VALUES (1, 1);

DELIMITER //

DROP PROCEDURE IF EXISTS leasehold_fence //
CREATE PROCEDURE leasehold_fence(lock_name VARBINARY(2048), lock_token BIGINT) MODIFIES SQL DATA
BEGIN
  DECLARE highest BIGINT;
  -- Outside a transaction, a savepoint ends at once (error 1305), and so would the lock on the row.
  DECLARE EXIT HANDLER FOR 1305
    SIGNAL SQLSTATE '25000' SET MESSAGE_TEXT = 'leasehold_fence needs a transaction: begin one first';
  SAVEPOINT leasehold_fence;
  RELEASE SAVEPOINT leasehold_fence;
  -- A frozen holder would otherwise keep the row locked. Only MariaDB has this setting, and it lasts for the connection.
  SET @leasehold_fence = NULL
    /*M! , SESSION idle_transaction_timeout = IF(@@idle_transaction_timeout = 0, 30, @@idle_transaction_timeout) */;
  -- Only locking reads follow, so that the transaction's snapshot is taken after the wait for the row.
  INSERT INTO leasehold_fences (name, token) VALUES (lock_name, 0) ON DUPLICATE KEY UPDATE used_at = CURRENT_TIMESTAMP;
  SELECT token INTO highest FROM leasehold_fences WHERE name = lock_name FOR UPDATE;
  IF highest = 0 THEN
    SELECT token INTO highest FROM leasehold_fence_floor WHERE id = 1 LOCK IN SHARE MODE;
  END IF;
  IF lock_token IS NULL OR lock_token < highest THEN
    SIGNAL SQLSTATE 'LH001' SET MESSAGE_TEXT = 'stale fencing token: roll back, and acquire the lock again';
  END IF;
  UPDATE leasehold_fences SET token = lock_token WHERE name = lock_name;
END //

DROP TRIGGER IF EXISTS leasehold_fence_deleted //
CREATE TRIGGER leasehold_fence_deleted AFTER DELETE ON leasehold_fences FOR EACH ROW
  UPDATE leasehold_fence_floor SET token = GREATEST(token, OLD.token) WHERE id = 1 //

DELIMITER ;
