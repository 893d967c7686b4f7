<configuration>
  <include resource="org/springframework/boot/logging/logback/defaults.xml"/>
  <include resource="org/springframework/boot/logging/logback/console-appender.xml"/>
  <!-- ShedLock's fuzz test logs every iteration at the default level. -->
  <root level="WARN">
    <appender-ref ref="CONSOLE"/>
  </root>
</configuration>
