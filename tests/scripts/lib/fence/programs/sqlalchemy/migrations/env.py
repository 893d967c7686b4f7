import os

from alembic import context
from sqlalchemy import MetaData, create_engine

with create_engine(os.environ["DATABASE_URL"]).connect() as connection:
    context.configure(
        connection=connection,
        target_metadata=MetaData(),
        include_name=lambda name, kind, _: not (kind == "table" and name.startswith("leasehold_fence")),
    )
    with context.begin_transaction():
        context.run_migrations()
