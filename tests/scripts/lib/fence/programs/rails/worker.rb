# Every other deposit runs in one transaction that begins before the lock.
require_relative "config/environment"
require "redis"

REDIS = Redis.new(url: ENV.fetch("LEASEHOLD_REDIS_URL"))
RELEASE = 'if redis.call("get", KEYS[1]) == ARGV[1] then return redis.call("del", KEYS[1]) else return 0 end'
$stdout.sync = true

class Account < ActiveRecord::Base
  after_commit { puts balance }
end

def with_lock(name)
  value = SecureRandom.uuid
  sleep 0.01 until REDIS.set(name, value, nx: true, px: 30_000)
  yield REDIS.call("LEASEHOLD.TOKEN", name, value)
ensure
  REDIS.eval(RELEASE, [name], [value])
end

def fence(name, token)
  ActiveRecord::Base.connection.execute(ActiveRecord::Base.sanitize_sql(["SELECT leasehold_fence(?, ?)", name, token]))
end

def deposit
  account = Account.find(1)
  with_lock("account") do |token|
    Account.transaction do
      fence("account", token)
      account.reload
    end
    sleep 0.01
    Account.transaction do
      fence("account", token)
      account.update!(balance: account.balance + 1)
    end
  end
end

[false, true].cycle do |is_single|
  # Rails wraps each request and job like this.
  Rails.application.executor.wrap do
    raise "the query cache is off" unless Account.connection.query_cache_enabled

    is_single ? Account.transaction { deposit } : deposit
  end
rescue ActiveRecord::ActiveRecordError, Redis::BaseError => error
  warn "error: #{error.message}"
end
