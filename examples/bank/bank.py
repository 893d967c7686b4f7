"""The database that the workers share: one account, and a record of every deposit."""

import sqlite3

PATH = "bank.db"


def connect() -> sqlite3.Connection:
    db = sqlite3.connect(PATH, timeout=60)
    db.executescript("""
        PRAGMA synchronous = OFF;
        CREATE TABLE IF NOT EXISTS account (id INTEGER PRIMARY KEY, balance INTEGER, token INTEGER);
        CREATE TABLE IF NOT EXISTS deposits (amount INTEGER);
        INSERT OR IGNORE INTO account VALUES (1, 0, 0);
    """)
    return db
