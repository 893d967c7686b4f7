# A cron script under `leasehold lock`.
[ -n "${LEASEHOLD_TOKEN:-}" ] || exec leasehold lock invoices -- sh "$0" "$1"
set -e
[ "$1" = broken ] || fence="INSERT INTO leasehold_fence VALUES ('invoices', $LEASEHOLD_TOKEN);"
sql() { sqlite3 -bail -cmd '.timeout 60000' ledger.db "PRAGMA synchronous = OFF; BEGIN; $fence $1; COMMIT"; }

balance="$(sql 'SELECT coalesce(sum(balance), 0) FROM accounts')"
sleep 0.1
sql "REPLACE INTO accounts VALUES ('invoices', $balance + 1); INSERT INTO deposits VALUES ('invoices')"
echo "invoices = $((balance + 1))"
