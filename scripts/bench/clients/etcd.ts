/** etcd: reads, and writes if the value is unchanged. Callers of one key wait for each other, or try again. */
import { Etcd3 } from "etcd3";
import { changing, type CountingClient } from "./counting-client.ts";
import { KeyLocks } from "./key-locks.ts";

/** The client may never answer a call, which would block the load. */
const callDeadlineMs = 30_000;

export function openEtcd(ports: readonly number[], mode: "lock" | "retry"): CountingClient {
  const client = new Etcd3({
    hosts: ports.map((port) => `http://127.0.0.1:${port}`),
    defaultCallOptions: ({ isStream }) => (isStream ? {} : { deadline: Date.now() + callDeadlineMs }),
  });
  const locks = new KeyLocks();
  const increment = async (key: string): Promise<void> => {
    for (;;) {
      const found = (await client.get(key).exec()).kvs[0];
      const next = String(BigInt(found === undefined ? "0" : found.value.toString()) + 1n);
      // The client returns errors for writes that were applied, so after an error we only read again. The condition
      // prevents a late write from undoing another one.
      const { succeeded } = await changing(() =>
        client
          .if(key, "Mod", "==", found?.mod_revision ?? 0)
          .then(client.put(key).value(next))
          .commit(),
      );
      if (succeeded) return;
    }
  };
  return {
    increment: mode === "lock" ? (key) => locks.hold(key, () => increment(key)) : increment,
    read: (keys) => Promise.all(keys.map(async (key) => BigInt((await client.get(key).string()) ?? "0"))),
    close: async () => client.close(),
  };
}
