databaseChangeLog:
  - changeSet:
      id: fence
      author: leasehold
      changes:
        - sqlFile: {path: fence.sql, endDelimiter: ';\n\n'}
