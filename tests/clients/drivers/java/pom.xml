<?xml version="1.0" encoding="UTF-8"?>
<!-- Only for `mvn spotless:check` and `mvn spotless:apply`. The harness compiles the driver. -->
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <parent>
    <groupId>leasehold</groupId>
    <artifactId>leasehold-parent</artifactId>
    <version>0.7.0</version>
    <relativePath>../../../../clients/java/pom.xml</relativePath>
  </parent>
  <artifactId>transport-driver</artifactId>
  <build>
    <plugins>
      <plugin>
        <groupId>com.diffplug.spotless</groupId>
        <artifactId>spotless-maven-plugin</artifactId>
        <configuration>
          <java>
            <includes>
              <include>*.java</include>
            </includes>
          </java>
        </configuration>
      </plugin>
    </plugins>
  </build>
</project>
