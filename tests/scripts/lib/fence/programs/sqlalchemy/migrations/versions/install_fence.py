from pathlib import Path

from alembic import op

revision, down_revision = "1", None


def upgrade() -> None:
    for statement in Path(__file__).with_name("fence.sql").read_text().split("\n\n"):
        op.execute(statement)
