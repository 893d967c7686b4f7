//! Third-party library versions are pinned in `tests/programs/versions.toml`. Checks that every file that repeats a
//! version agrees with it.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result, ensure};

/// Maps names in the versions file to the names used in the documentation.
const DOCUMENTED_NAMES: [(&str, &str); 14] = [
    ("redis", "redis-py"),
    ("python-redis-lock", "python-redis-lock"),
    ("org.redisson:redisson", "Redisson"),
    ("ioredis", "ioredis"),
    ("redlock", "redlock"),
    ("github.com/go-redsync/redsync/v4", "redsync"),
    ("github.com/bsm/redislock", "redislock"),
    ("github.com/redis/go-redis/v9", "go-redis"),
    ("github.com/dapr/components-contrib", "components-contrib"),
    ("org.springframework.integration:spring-integration-redis", "Spring Integration"),
    ("io.lettuce:lettuce-core", "Lettuce"),
    ("redis.clients:jedis", "Jedis"),
    ("net.javacrumbs.shedlock:shedlock-provider-redis-spring", "ShedLock"),
    ("dapr", "dapr"),
];

/// Maps names in the versions file to properties in the Java client's POM.
const JAVA_POM_PROPERTIES: [(&str, &str); 4] = [
    ("net.javacrumbs.shedlock:shedlock-provider-redis-spring", "shedlock.version"),
    ("org.springframework:spring-context", "spring-context.version"),
    ("org.springframework.integration:spring-integration-redis", "spring-integration.version"),
    ("org.springframework.boot:spring-boot-starter-data-jpa", "spring-boot.version"),
];

fn read_repo_file(path: &str) -> Result<String> {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(path);
    fs::read_to_string(&path).with_context(|| path.display().to_string())
}

/// Returns the names and versions in one TOML table.
fn parse_table(versions: &str, name: &str) -> Vec<(String, String)> {
    let lines = versions.lines().skip_while(|line| *line != format!("[{name}]")).skip(1);
    let pins = lines.take_while(|line| !line.starts_with('[')).filter_map(|line| line.split_once(" = "));
    pins.map(|(name, version)| (name.trim_matches('"').to_owned(), version.trim_matches('"').to_owned())).collect()
}

#[test]
fn manifests_and_docs_match_pinned_versions() -> Result<()> {
    let versions = read_repo_file("tests/programs/versions.toml")?;
    let package = read_repo_file("tests/programs/redlock/package.json")?;
    let npm = parse_table(&versions, "npm");
    for (name, version) in &npm {
        ensure!(package.contains(&format!("\"{name}\": \"{version}\"")), "package.json does not pin {name} {version}");
    }
    let modules =
        read_repo_file("tests/programs/redsync/go.mod")? + &read_repo_file("tests/programs/lock-redis/go.mod")?;
    let go = parse_table(&versions, "go");
    for (name, version) in &go {
        ensure!(
            modules.lines().any(|line| line.trim() == format!("{name} {version}")),
            "no go.mod has {name} {version}"
        );
    }
    let maven = [parse_table(&versions, "maven"), parse_table(&versions, "maven-frameworks")].concat();
    let project = read_repo_file("clients/java/pom.xml")?;
    for (name, property) in JAVA_POM_PROPERTIES {
        let (_, version) = maven.iter().find(|pin| pin.0 == name).with_context(|| format!("{name} is not pinned"))?;
        ensure!(
            project.contains(&format!("<{property}>{version}</{property}>")),
            "clients/java/pom.xml does not set {property} to {version}"
        );
    }
    let pages = read_repo_file("docs/redis.md")? + &read_repo_file("docs/dapr.md")?;
    let pins = [parse_table(&versions, "python"), npm, go, maven, parse_table(&versions, "maven-redisson")].concat();
    for (name, documented_name) in DOCUMENTED_NAMES {
        let (_, version) = pins.iter().find(|pin| pin.0 == name).with_context(|| format!("{name} is not pinned"))?;
        let version = version.trim_start_matches('v').trim_end_matches(".RELEASE");
        ensure!(
            pages.contains(&format!("{documented_name} {version}")),
            "no page states that CI runs {documented_name} {version}"
        );
    }
    Ok(())
}
