require "rails"
require "active_record/railtie"

class Bank < Rails::Application
  config.load_defaults Rails::VERSION::STRING.to_f
  config.root = File.dirname(__dir__)
  config.eager_load = false
  config.logger = Logger.new(nil)
  # The test database is loaded from the schema dump, and schema.rb has no functions, procedures or triggers.
  config.active_record.schema_format = :sql
end

# Any SQL dump needs these on MySQL 9.6: only an administrator can load one with GTIDs, and the client has SOURCE disabled.
if ENV.fetch("DATABASE_URL").start_with?("mysql")
  ActiveRecord::Tasks::DatabaseTasks.structure_dump_flags = ["--loose-set-gtid-purged=OFF"]
  ActiveRecord::Tasks::DatabaseTasks.structure_load_flags = ["--loose-commands"]
end
