"""The database that the workers share: one account, and a record of every deposit."""

import sqlite3
from pathlib import Path

PATH = "bank.db"
FENCE_SQL = Path(__file__).resolve().parents[2] / "deploy/fence/sqlite.sql"


def connect() -> sqlite3.Connection:
    db = sqlite3.connect(PATH, timeout=60)
    db.executescript("""
        PRAGMA synchronous = OFF;
        CREATE TABLE IF NOT EXISTS account (id INTEGER PRIMARY KEY, balance INTEGER);
        CREATE TABLE IF NOT EXISTS deposits (amount INTEGER);
        INSERT OR IGNORE INTO account VALUES (1, 0);
    """)
    db.executescript(FENCE_SQL.read_text())
    return db
