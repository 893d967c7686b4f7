"""The fence works however it got into the database, and a failed installation leaves none that is weaker than it seems."""

from __future__ import annotations

import subprocess

from zoo.chaos import ROOT

from ..databases import FILES, OWNER, Database, Server
from .idle_limit import assert_call_keeps_the_limit
from .steps import FUTURE, admits, assert_fails, assert_fences, assert_needs_transaction, assert_truncate_forgets_nothing
from .steps import install, install_trigger

RELEASE_0_4_0 = "42da7c9d"
DELETE_ALL = "DELETE FROM leasehold_fences"


def output_of(*command: str) -> str:
    return subprocess.run(command, cwd=ROOT, text=True, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, check=True).stdout


def dump(server: Server, name: str, part: str) -> str:
    """`part` is `schema` or `data`."""
    if server.kind == "sqlite":
        return server.run(name, ".schema" if part == "schema" else ".dump --data-only").stdout
    if server.dialect == "postgresql":
        return output_of("pg_dump", *server.login(OWNER), f"--{part}-only", name)
    options = ["--no-data", "--routines"] if part == "schema" else ["--no-create-info", "--skip-triggers"]
    program = ["mariadb-dump"] if server.kind == "mariadb" else ["mysqldump"]
    return output_of(
        *program, *server.login(OWNER), *options, "--no-tablespaces", *["--set-gtid-purged=OFF"] * (server.kind == "mysql"), name
    )


def is_callable(server: Server, name: str) -> bool:
    db = Database(server, name)
    try:
        with db.transaction():
            db.fence("probe", 1_000_000)
    except db.error as error:
        assert "does not exist" in str(error) or "no such table" in str(error), error
        return False
    return True


def dumps_of_schema_and_data_restore_the_fence(server: Server, name: str) -> None:
    db, _ = install(server, name)
    assert_fences(db, 200)
    assert admits(db, "other", 300)
    empty, migrated = f"{name}_empty", f"{name}_migrated"
    server.create_database(empty)
    server.run_checked(empty, dump(server, name, "schema"))
    assert_fences(Database(server, empty), 100)
    assert_truncate_forgets_nothing(Database(server, empty), 101)
    server.create_database(migrated)
    copy, _ = install(server, migrated)
    db.sql(server.cleanup_sql(FUTURE))
    assert admits(db, "kept", 400)
    server.run_checked(migrated, dump(server, name, "data"))
    assert not any(admits(copy, lock, token) for lock, token in [("account", 199), ("other", 299), ("kept", 399)])


def each_schema_has_its_own_fence(server: Server, name: str) -> None:
    if server.dialect != "postgresql":
        return
    public, tenant = install(server, name)
    server.run_checked(name, f'CREATE SCHEMA "Tenant 1"; SET search_path = "Tenant 1", public;\n{server.file.read_text()}')
    tenant.fence_sql = 'SELECT "Tenant 1".leasehold_fence(?, ?)'
    assert admits(tenant, "account", 200)
    tenant.sql('DELETE FROM "Tenant 1".leasehold_fences')
    assert not admits(tenant, "account", 199)
    assert_fences(public, 100)
    with public.transaction():
        public.sql("SET LOCAL search_path = ''")
        assert public.sql("SELECT public.leasehold_fence('account', 101)") == 101
        assert public.sql("SHOW search_path") == '""'


def fence_outlives_the_account_that_installed_it(server: Server, name: str) -> None:
    if server.dialect != "mysql":
        return
    server.create_user("installer")
    server.administer(f"GRANT ALL ON {name}.* TO installer")
    server.install(name, "installer")
    server.administer("DROP USER installer")
    assert_fences(Database(server, name), 100)


def caller_needs_only_the_documented_rights(server: Server, name: str) -> None:
    if server.kind == "sqlite":
        return
    db, _ = install(server, name)
    server.create_user("caller")
    if server.dialect == "mysql":
        server.administer(f"GRANT EXECUTE ON {name}.* TO caller")
    else:
        db.sql("GRANT SELECT, INSERT, UPDATE ON leasehold_fences, leasehold_fence_floor TO caller")
    caller = Database(server, name, "caller")
    assert admits(caller, "account", 100) and not admits(caller, "account", 99)
    db.sql(server.cleanup_sql(FUTURE))
    assert not admits(caller, "account", 99) and admits(caller, "account", 100)


def failed_installation_leaves_no_fence(server: Server, name: str) -> None:
    if server.dialect == "mysql":
        result = server.run(name, (FILES / "mysql.sql").read_text())
        assert "ERROR 1419" in result.stderr
        assert server.run(name, server.file.read_text()).returncode, "without --delimiter, the client splits the procedures"
    else:
        # A trigger of this kind cannot be created on a view.
        server.run_checked(name, "CREATE VIEW leasehold_fences AS SELECT 1 AS token")
        result = server.run(name, server.file.read_text())
    assert result.returncode and not is_callable(server, name)


def released_files(server: Server) -> dict[str, tuple[str, str]]:
    """Maps the text of each file that was ever released for this database to a commit that has it, and its path."""
    files = {}
    for archive in sorted((ROOT / "tests/released").glob("*.tar.gz")):
        commit = archive.name.removesuffix(".tar.gz")
        for path in output_of("git", "ls-tree", "--name-only", commit, "deploy/fence/").split():
            if path.startswith(f"deploy/fence/{server.dialect}"):
                files[output_of("git", "show", f"{commit}:{path}")] = commit, path
    assert len(files) >= 2, "the files of 0.4.0 and 0.5.0 differ"
    return files


def assert_has_current_behavior(db: Database, token: int) -> None:
    """Checks the behavior in which the released files differ from the current one."""
    if db.server.dialect == "postgresql":
        assert_needs_transaction(db, f"SELECT leasehold_fence('account', {token}); SELECT leasehold_fence('other', {token})")
        assert_call_keeps_the_limit(db, token)
    elif db.server.dialect == "mysql":
        assert_needs_transaction(db, db.fence_sql, "account", token)
        assert_fails(db, "READ ONLY", DELETE_ALL)
        db.sql("ROLLBACK")


def upgrade_from_each_release_keeps_all_tokens(server: Server, name: str) -> None:
    for number, (text, (commit, path)) in enumerate(released_files(server).items()):
        print(f"{server.kind}: upgrading {path} of {commit}", flush=True)
        database = f"{name}_{number}"
        server.create_database(database)
        is_owners_file = path.endswith("mysql-owner.sql")
        installer = server.admin if path.endswith("mysql.sql") else OWNER
        server.run_checked(database, text, installer, *["--delimiter=//"] * is_owners_file)
        db = Database(server, database)
        deletion = server.cleanup_sql(FUTURE) if is_owners_file else DELETE_ALL
        assert admits(db, "deleted", 100)
        db.sql(deletion)
        assert admits(db, "account", 200)
        server.install(database, installer)
        if is_owners_file:
            assert_fails(db, "use_leasehold_fence_cleanup", DELETE_ALL)
        assert not admits(db, "deleted", 99) and not admits(db, "account", 199)
        assert_fences(db, 201)
        # mysql-owner.sql leaves an old trigger, which keeps working until mysql.sql replaces it.
        assert_fences(db, 202, deletion)
        assert_truncate_forgets_nothing(db, 203)
        assert_has_current_behavior(db, 203)
        install_trigger(server, database)
        assert_has_current_behavior(db, 203)
        assert_fences(db, 204, DELETE_ALL)
        assert not admits(db, "deleted", 99) and admits(db, "deleted", 205)
        db.connection.close()


def owner_completes_a_failed_installation_of_0_4_0(server: Server, name: str) -> None:
    if server.dialect != "mysql":
        return
    assert server.run(name, output_of("git", "show", f"{RELEASE_0_4_0}:deploy/fence/mysql.sql")).returncode
    db = Database(server, name)
    assert admits(db, "account", 100)
    server.install(name)
    assert not admits(db, "account", 99)
    assert_fences(db, 100)


def sqlite_fence_works_after_each_statement_of_another_installation(server: Server, name: str) -> None:
    """An application may run the file at every start, while its other processes work."""
    if server.kind != "sqlite":
        return
    db, _ = install(server, name)
    for token, statement in enumerate(server.file.read_text().split("\n\n"), 100):
        db.sql(statement)
        assert_fences(db, token)


RULES = [
    sqlite_fence_works_after_each_statement_of_another_installation,
    dumps_of_schema_and_data_restore_the_fence,
    each_schema_has_its_own_fence,
    fence_outlives_the_account_that_installed_it,
    caller_needs_only_the_documented_rights,
    failed_installation_leaves_no_fence,
    upgrade_from_each_release_keeps_all_tokens,
    owner_completes_a_failed_installation_of_0_4_0,
]
