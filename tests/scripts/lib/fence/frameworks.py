"""The table of programs, and how each installs the fence with its migration tool.

A program is written for PostgreSQL, and finds its database in DATABASE_URL. Its worker adds 1 to the balance in the table
`accounts` under a lock, forever. It prints each balance that it has committed, and `error:` before each error that it survives.
"""

from __future__ import annotations

import shutil
import subprocess
import sys
from collections.abc import Callable
from dataclasses import dataclass, replace
from pathlib import Path

from zoo.chaos import ENVIRONMENT, ROOT

from .databases import FILES, OWNER, PASSWORD, Database, Server
from .rules.steps import FUTURE, admits

SOURCES = Path(__file__).with_name("programs")
PYTHON = [sys.executable]
ALEMBIC = [*PYTHON, "-m", "alembic"]
DJANGO = ["DJANGO_SETTINGS_MODULE=settings", *PYTHON]
JAVA_TOOLS = ROOT / "target/tools/fence-java"
# These JVMs end before optimized code would pay.
JAVA = ["java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp", f".:{JAVA_TOOLS}/libraries/*"]
LIQUIBASE = [*JAVA, "liquibase.integration.commandline.LiquibaseCommandLine", "--analytics-enabled=false"]


def pins(*arguments: str) -> str:
    return subprocess.check_output([ROOT / "tests/programs/pins", *arguments], text=True)


def prepare_python() -> None:
    packages = pins("python-frameworks").replace(" ", "==").split()
    subprocess.check_call([sys.executable, "-m", "pip", "install", "--quiet", "--disable-pip-version-check", *packages])


def prepare_ruby() -> None:
    libraries = ["-rrails", "-ractive_record", "-rpg", "-rmysql2", "-rsqlite3", "-rredis"]
    if not shutil.which("rake") or subprocess.call(["ruby", *libraries, "-e", "puts %(Rails #{Rails.version})"]):
        sys.exit("Rails is missing (Debian: apt-get install ruby-railties ruby-activerecord ruby-pg ruby-mysql2 ruby-sqlite3 ruby-redis)")


def prepare_java() -> None:
    if not shutil.which("javac") or not shutil.which("mvn"):
        sys.exit("Java's compiler or Maven is missing: install JDK 25 and Maven 3.10")
    pom, installed = pins("--pom", "maven-frameworks"), JAVA_TOOLS / "installed.xml"
    if not installed.exists() or installed.read_text() != pom:
        shutil.rmtree(JAVA_TOOLS, ignore_errors=True)
        JAVA_TOOLS.mkdir(parents=True)
        (JAVA_TOOLS / "pom.xml").write_text(pom)
        copy = ["org.apache.maven.plugins:maven-dependency-plugin:3.11.0:copy-dependencies", "-DincludeScope=runtime"]
        subprocess.check_call(["mvn", "-B", "-q", "-ntp", *copy, "-DoutputDirectory=libraries"], cwd=JAVA_TOOLS)
        installed.write_text(pom)


def compile_java(directory: Path) -> None:
    """Adds this checkout's client, too."""
    client = (ROOT / "clients/java/client/src/main/java/leasehold").rglob("*.java")
    options = ["-J-XX:TieredStopAtLevel=1", "-proc:none", "-cp", f"{JAVA_TOOLS}/libraries/*", "-d", str(directory)]
    subprocess.check_call(["javac", *options, *client, *directory.rglob("*.java")])


@dataclass(frozen=True)
class Program:
    name: str
    # Installs its libraries, or exits if it cannot.
    prepare: Callable[[], None]
    # The schemes of its URL for PostgreSQL, MySQL, MariaDB and SQLite.
    schemes: tuple[str, str, str, str]
    # Where its migration expects the SQL file.
    sql_path: str
    migrate: list[str]
    worker: list[str] | None
    check_more: Callable[[Project], None] | None = None


@dataclass(frozen=True)
class Project:
    """A copy of a program, with a database of its own."""

    program: Program
    server: Server
    database: str
    user: str = OWNER

    @property
    def directory(self) -> Path:
        return self.server.directory / self.program.name

    @property
    def url(self) -> str:
        scheme = self.program.schemes[["postgresql", "mysql", "mariadb", "sqlite"].index(self.server.kind)]
        is_jdbc = scheme.startswith("jdbc:")
        if self.server.kind == "sqlite":
            return f"{scheme}{self.server.directory / self.database}.db"
        address = f"127.0.0.1:{self.server.port}/{self.database}"
        if not is_jdbc:
            return f"{scheme}://{self.user}:{PASSWORD}@{address}"
        # MariaDB's driver requires TLS by default.
        options = "&sslMode=disable" if scheme == "jdbc:mariadb" else ""
        return f"{scheme}://{address}?user={self.user}&password={PASSWORD}{options}"

    def command(self, arguments: list[str]) -> list[str]:
        return ["env", f"DATABASE_URL={self.url}", *(argument.replace("{url}", self.url) for argument in arguments)]

    def run(self, *arguments: str) -> None:
        command = self.command(list(arguments))
        result = subprocess.run(command, cwd=self.directory, env=ENVIRONMENT, text=True, capture_output=True, check=False)
        assert result.returncode == 0, f"{command} failed:\n{result.stdout}{result.stderr}"

    def migrate(self, sql_file: Path) -> None:
        self.server.create_database(self.database)
        path = self.directory / self.program.sql_path
        path.parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(sql_file, path)
        self.run(*self.program.migrate)
        self.check_fence()

    def check_fence(self) -> None:
        db = Database(self.server, self.database)
        assert admits(db, "installed", 5) and not admits(db, "installed", 4) and admits(db, "installed", 6)
        db.sql(self.server.cleanup_sql(FUTURE))
        assert db.sql("SELECT COUNT(*) FROM leasehold_fences") == 0
        assert not admits(db, "installed", 5) and admits(db, "installed", 6)
        db.connection.close()


def install(program: Program, server: Server) -> Project:
    project = Project(program, server, f"{program.name}_bank")
    shutil.copytree(SOURCES / program.name, project.directory)
    if server.dialect == "mysql":
        for path in project.directory.glob("*worker.*"):
            path.write_text(path.read_text().replace("SELECT leasehold_fence(", "CALL leasehold_fence("))
    if any(project.directory.rglob("*.java")):
        compile_java(project.directory)
    project.migrate(server.file)
    if program.check_more:
        program.check_more(project)
    return project


def check_autogenerate_drops_nothing(project: Project) -> None:
    project.run(*ALEMBIC, "check")


def check_test_database(project: Project) -> None:
    """Rails loads it from the schema dump, and can truncate all its tables between tests."""
    test = replace(project, database="rails_test")
    test.server.create_database(test.database)
    for task in ("db:schema:load", "db:truncate_all"):
        test.run("RAILS_ENV=test", "rake", task)
        test.check_fence()


def check_administrators_file(project: Project) -> None:
    if project.server.dialect == "mysql":
        project.server.create_user("administrator")
        project.server.administer("GRANT ALL ON *.* TO administrator")
        replace(project, database="with_trigger", user="administrator").migrate(FILES / "mysql.sql")
        project.server.administer("DROP DATABASE with_trigger; DROP USER administrator")


JDBC = ("jdbc:postgresql", "jdbc:mysql", "jdbc:mariadb", "jdbc:sqlite:")
PROGRAMS = [
    Program(
        "django",
        prepare_python,
        ("postgresql", "mysql", "mysql", "sqlite3:///"),
        "bank/migrations/fence.sql",
        migrate=[*DJANGO, "-m", "django", "migrate"],
        worker=[*DJANGO, "django_worker.py"],
    ),
    Program(
        "sqlalchemy",
        prepare_python,
        ("postgresql+psycopg", "mysql+pymysql", "mysql+pymysql", "sqlite:///"),
        "migrations/versions/fence.sql",
        migrate=[*ALEMBIC, "upgrade", "head"],
        worker=[*PYTHON, "sqlalchemy_worker.py"],
        check_more=check_autogenerate_drops_nothing,
    ),
    Program(
        "rails",
        prepare_ruby,
        ("postgresql", "mysql2", "mysql2", "sqlite3:"),
        "db/migrate/fence.sql",
        migrate=["rake", "db:migrate"],
        worker=["ruby", "worker.rb"],
        check_more=check_test_database,
    ),
    Program(
        "spring",
        prepare_java,
        JDBC,
        "db/migration/V1__fence.sql",
        migrate=[*JAVA, "bank.Migrate"],
        worker=[*JAVA, "bank.Worker"],
        check_more=check_administrators_file,
    ),
    Program(
        "liquibase",
        prepare_java,
        JDBC,
        "fence.sql",
        migrate=[*LIQUIBASE, "update", "--changelog-file=changelog.yaml", "--url={url}"],
        worker=None,
    ),
]
