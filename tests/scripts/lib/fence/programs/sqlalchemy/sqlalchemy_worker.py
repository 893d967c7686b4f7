"""Every other deposit stays in the transaction that the session began for the read before the lock."""

import itertools
import os
import sys
import time

from leasehold_client import LeaseholdError, Locks
from sqlalchemy import create_engine, text
from sqlalchemy.exc import DBAPIError
from sqlalchemy.orm import DeclarativeBase, Mapped, Session, mapped_column

engine, locks = create_engine(os.environ["DATABASE_URL"]), Locks()


class Base(DeclarativeBase):
    pass


class Account(Base):
    __tablename__ = "accounts"
    id: Mapped[int] = mapped_column(primary_key=True)
    balance: Mapped[int]


def fence(session: Session, name: str, token: int) -> None:
    session.execute(text("SELECT leasehold_fence(:name, :token)"), {"name": name, "token": token})


def deposit(session: Session, is_single: bool) -> None:
    account = session.get_one(Account, 1)
    if not is_single:
        session.commit()
    with locks.lock("account") as lock:
        fence(session, "account", lock.token)
        session.refresh(account)
        balance = account.balance + 1
        if not is_single:
            session.commit()
        time.sleep(0.01)
        fence(session, "account", lock.token)
        account.balance = balance
        session.commit()
        print(balance, flush=True)


for is_single in itertools.cycle([False, True]):
    try:
        with Session(engine) as session:
            deposit(session, is_single)
    except (DBAPIError, LeaseholdError) as error:
        print("error:", error, file=sys.stderr)
