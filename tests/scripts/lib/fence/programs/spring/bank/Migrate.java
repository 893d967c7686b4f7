package bank;

import org.flywaydb.core.Flyway;

/** Runs Flyway with its defaults, as Spring Boot does at startup. */
public final class Migrate {
  public static void main(String[] args) {
    Flyway.configure().dataSource(System.getenv("DATABASE_URL"), null, null).load().migrate();
  }
}
