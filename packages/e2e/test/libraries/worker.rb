# One process of an application in Ruby: see ../libraries.deep.test.ts.
require "rack"
require "rack/attack"
require "redis"

job = ARGV[0]
port, attempts, limit = ARGV.drop(1).map(&:to_i)

Rack::Attack.cache.store = Redis.new(host: "127.0.0.1", port: port)
# Periods count from 1970, so this one does not end during the test.
Rack::Attack.throttle(job, limit: limit, period: 10**10) { "customer" }
application = Rack::MockRequest.new(Rack::Attack.new(->(_) { [200, {}, []] }))

puts "ready"
$stdout.flush
$stdin.read
puts(attempts.times.count { application.get("/").ok? })
