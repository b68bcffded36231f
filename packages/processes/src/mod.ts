/**
 * Servers on this machine, for `quipu dev`, demo, tests and benchmarks: free ports, child processes, etcd, ZooKeeper,
 * Redis, PostgreSQL, Swift, Prometheus.
 */
export { askRedis } from "./ask.ts";
export { etcdMissing, type EtcdOptions, startEtcd } from "./etcd.ts";
export type { LocalService } from "./local-service.ts";
export { freePort, freePorts } from "./ports.ts";
export {
  type PgBouncer,
  pgBouncerMissing,
  type Postgres,
  postgresMissing,
  type PostgresOptions,
  startPgBouncer,
  startPostgres,
} from "./postgres.ts";
export { type Alert, Prometheus, prometheusMissing, type PrometheusOptions } from "./prometheus.ts";
export { type RedisOptions, startRedis } from "./redis.ts";
export { type Exit, findProgram, type ProcessOptions, ServerProcess } from "./server-process.ts";
export { startSwift, swiftCredentials, swiftMissing } from "./swift.ts";
export { TemporaryDirectory } from "./temporary-directory.ts";
export { startZooKeeper, zooKeeperLeader, zooKeeperMissing, type ZooKeeperOptions } from "./zookeeper.ts";
