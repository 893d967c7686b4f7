"""Every other deposit runs in one transaction that begins before the lock, as with ATOMIC_REQUESTS."""

import itertools
import sys
import time
from contextlib import nullcontext

import django
from django.db import DatabaseError, connection, models, transaction
from leasehold_client import LeaseholdError, Locks

django.setup()
locks = Locks()


class Account(models.Model):
    balance = models.IntegerField()

    class Meta:
        app_label, db_table = "bank", "accounts"


def fence(name: str, token: int) -> None:
    with connection.cursor() as cursor:
        cursor.execute("SELECT leasehold_fence(%s, %s)", [name, token])


def deposit() -> None:
    account = Account.objects.get(id=1)
    with locks.lock("account") as lock:
        with transaction.atomic():
            fence("account", lock.token)
            account.refresh_from_db()
        time.sleep(0.01)
        with transaction.atomic():
            fence("account", lock.token)
            account.balance += 1
            account.save()
            transaction.on_commit(lambda: print(account.balance, flush=True))


for outer in itertools.cycle([nullcontext, transaction.atomic]):
    try:
        with outer():
            deposit()
    except (DatabaseError, LeaseholdError) as error:
        print("error:", error, file=sys.stderr)
