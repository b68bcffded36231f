/** A real redis-server, for tests that compare Quipu with it. */
import { startRedis as startRedisServer } from "@quipu/processes";
import { RawClient } from "./resp-client.ts";
import { afterTest } from "./resp-door.ts";

export { hasRedis } from "./has-redis.ts";

/** Ends with the test. */
export async function startRedis(...settings: readonly string[]): Promise<RawClient> {
  const redis = await startRedisServer({ arguments: settings });
  afterTest(() => redis.stop());
  const client = await RawClient.open(redis.ports[0] ?? 0);
  afterTest(() => client.destroy());
  return client;
}
