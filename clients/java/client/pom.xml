<?xml version="1.0" encoding="UTF-8"?>
<project xmlns="http://maven.apache.org/POM/4.0.0" xmlns:xsi="http://www.w3.org/2001/XMLSchema-instance"
    xsi:schemaLocation="http://maven.apache.org/POM/4.0.0 https://maven.apache.org/xsd/maven-4.0.0.xsd">
  <modelVersion>4.0.0</modelVersion>
  <parent>
    <groupId>leasehold</groupId>
    <artifactId>leasehold-parent</artifactId>
    <version>0.6.0</version>
  </parent>
  <artifactId>leasehold-client</artifactId>
  <name>Leasehold client</name>
  <description>Distributed locks that renew themselves, report their loss, and have fencing tokens</description>

  <dependencies>
    <dependency>
      <groupId>org.junit.jupiter</groupId>
      <artifactId>junit-jupiter</artifactId>
      <scope>test</scope>
    </dependency>
  </dependencies>

  <build>
    <plugins>
      <plugin>
        <artifactId>maven-jar-plugin</artifactId>
        <configuration>
          <archive>
            <manifestEntries>
              <Automatic-Module-Name>leasehold.client</Automatic-Module-Name>
            </manifestEntries>
          </archive>
        </configuration>
        <executions>
          <!-- Packages the test helpers for the tests of the other modules. -->
          <execution>
            <goals>
              <goal>test-jar</goal>
            </goals>
          </execution>
        </executions>
      </plugin>
    </plugins>
  </build>

  <profiles>
    <!--
      Builds a multi-release jar. JDK 17 builds a plain one, in which Future.state() does not count as a read of the
      result of acquireAsync: on Java 19 and later, it stays RUNNING until another method reads the future.
    -->
    <profile>
      <id>java19</id>
      <activation>
        <jdk>[19,)</jdk>
      </activation>
      <build>
        <plugins>
          <plugin>
            <artifactId>maven-compiler-plugin</artifactId>
            <executions>
              <execution>
                <id>java19</id>
                <goals>
                  <goal>compile</goal>
                </goals>
                <configuration>
                  <release>19</release>
                  <compileSourceRoots>${project.basedir}/src/main/java19</compileSourceRoots>
                  <multiReleaseOutput>true</multiReleaseOutput>
                </configuration>
              </execution>
            </executions>
          </plugin>
          <plugin>
            <artifactId>maven-surefire-plugin</artifactId>
            <configuration>
              <!-- The JVM prefers the versioned classes only in a jar, so they must come first on the class path. -->
              <classesDirectory>${project.build.outputDirectory}/META-INF/versions/19</classesDirectory>
              <additionalClasspathElements>${project.build.outputDirectory}</additionalClasspathElements>
            </configuration>
          </plugin>
          <plugin>
            <artifactId>maven-jar-plugin</artifactId>
            <configuration>
              <archive>
                <manifestEntries>
                  <Multi-Release>true</Multi-Release>
                </manifestEntries>
              </archive>
            </configuration>
          </plugin>
        </plugins>
      </build>
    </profile>
  </profiles>
</project>
