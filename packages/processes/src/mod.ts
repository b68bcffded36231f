/**
 * Other people's servers on this machine, for tests, benchmarks and demos: etcd, ZooKeeper, Redis, PostgreSQL, Swift,
 * Prometheus. It also passes on what they are started with, because tests below `platform` may not import that package.
 */
export { freePort, freePorts } from "@quipu/platform/process/free-port";
export { type Exit, findProgram, type ProcessOptions, ServerProcess } from "@quipu/platform/process/server-process";
export { TemporaryDirectory } from "@quipu/platform/process/temporary-directory";
export { askRedis } from "./ask.ts";
export { etcdMissing, type EtcdOptions, startEtcd } from "./etcd.ts";
export type { LocalService } from "./local-service.ts";
export {
  type PgBouncer,
  pgBouncerMissing,
  type Postgres,
  postgresMissing,
  type PostgresOptions,
  smallDiskMissing,
  startPgBouncer,
  startPostgres,
} from "./postgres.ts";
export { type Alert, Prometheus, prometheusMissing, type PrometheusOptions } from "./prometheus.ts";
export { type RedisOptions, startRedis } from "./redis.ts";
export { startSwift, swiftCredentials, swiftMissing } from "./swift.ts";
export { toolPath, toolsMissing } from "./tools.ts";
export { startZooKeeper, zooKeeperLeader, zooKeeperMissing, type ZooKeeperOptions } from "./zookeeper.ts";
