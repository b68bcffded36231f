/** Every call refuses an unknown option. The compiler asks for a line here when a class gets a new method. */
import {
  type Client,
  connect,
  type Counter,
  type Customer,
  type Hash,
  type Hold,
  QuipuError,
  type TransactionBuilder,
} from "quipudb-client";
import type { Bulk } from "quipudb-client/internal";
import { expect, onTestFinished, test } from "vitest";
import { open } from "../src/embedded/open.ts";

/** The arguments for each method, or null if it takes no options and changes no counter. */
type Calls<Class> = {
  readonly [Name in keyof Class & string as Class[Name] extends (...args: never) => unknown ? Name : never]:
    | readonly unknown[]
    | null;
};

const bad = { idempotency_key: "k" };
const holdTerms = { id: "h2", forMs: 1_000, ...bad };

const ofClient: Calls<Client> = {
  counter: ["a", bad],
  hash: ["a", bad],
  customer: ["{a}", bad],
  windows: [bad],
  holdById: ["h", bad],
  transaction: [(t: TransactionBuilder) => [t.add("a")], bad],
  run: [["INCR", "a"], bad],
  hold: [{ a: 1 }, holdTerms],
  lock: ["l", bad],
  presence: ["p", bad],
  lead: ["m", () => Promise.resolve(), bad],
  holds: [bad],
  locks: [bad],
  setRule: ["r", { min: 0 }, bad],
  deleteRule: ["r", bad],
  list: [bad],
  keyRules: [bad],
  watch: [{ key: "a", ...bad }],
  rules: null,
  getMany: null,
  available: null,
  close: null,
  whenUsable: null,
  plans: ["api:", bad],
  reportPasses: null,
};
const ofCounter: Calls<Counter> = {
  add: [1, bad],
  addWithin: [1, bad],
  throttle: [{ count: 1, periodSeconds: 1, ...bad }],
  grant: ["g", 1, bad],
  revoke: ["g", bad],
  windows: [bad],
  history: [bad],
  set: [1, bad],
  compareAndSet: [null, 1, bad],
  delete: [bad],
  setRule: [{ min: 0, ...bad }],
  deleteRule: [bad],
  expire: [{ expiresInMs: 1, ...bad }],
  persist: [bad],
  renameTo: ["b", bad],
  get: null,
  available: null,
  info: null,
  rule: null,
};
const ofHash: Calls<Hash> = {
  add: ["f", 1, bad],
  set: ["f", 1, bad],
  delete: ["f", bad],
  get: null,
  getAll: null,
  size: null,
};
const ofCustomer: Calls<Customer> = {
  setPeriod: [{ every: "month" }, bad],
  newPeriod: ["n", bad],
  info: [bad],
  erase: [bad],
};
const ofHold: Calls<Hold> = {
  settlePart: [{ a: 1 }, bad],
  grow: [{ a: 1 }, bad],
  settle: [undefined, bad],
  release: [bad],
  extend: [1, bad],
  info: null,
};
const ofBulk: Calls<Bulk> = {
  runAll: [[["INCR", "a"]], bad],
  runIdempotent: [["SET", "a", "1"], bad],
  runBatch: [{}, [], bad],
  openSession: null,
};
// `require` and `run` refuse it in words of their own.
const ofBuilder: Calls<Omit<TransactionBuilder, "require" | "run">> = {
  add: ["a", 1, bad],
  set: ["a", 1, bad],
  delete: ["a", bad],
  grant: ["a", "g", 1, bad],
  revoke: ["a", "g", bad],
  setRule: ["a", bad],
  hold: [{ a: 1 }, holdTerms],
  settle: ["h", {}, bad],
  release: ["h", bad],
  get: null,
  available: null,
  take: null,
};

/** Returns the methods that do not refuse their call because of the option. */
async function accepting(
  target: object,
  calls: Readonly<Record<string, readonly unknown[] | null>>,
): Promise<string[]> {
  const names: string[] = [];
  for (const [name, args] of Object.entries(calls)) {
    if (args === null) continue;
    try {
      const result = (await Reflect.apply(Reflect.get(target, name) as () => unknown, target, args)) as
        | Partial<AsyncGenerator>
        | undefined;
      await result?.next?.();
    } catch (error) {
      if (
        error instanceof QuipuError &&
        error.code === "INVALID_ARGUMENT" &&
        error.message.includes("option idempotency_key")
      )
        continue;
    }
    names.push(`${target.constructor.name}.${name}`);
  }
  return names;
}

test("every method refuses an unknown option, and changes nothing", async () => {
  const client = await open({ memory: true });
  onTestFinished(() => client.close());
  const builder = await new Promise<TransactionBuilder>((resolve) => void client.transaction((t) => (resolve(t), [])));
  expect([
    ...(await accepting(client, ofClient)),
    ...(await accepting(client, { setRule: ["r", { min: 0, ...bad }] })),
    ...(await accepting(client.counter("a"), ofCounter)),
    ...(await accepting(client.hash("hash"), ofHash)),
    ...(await accepting(client.holdById("h"), ofHold)),
    ...(await accepting(client.customer("{a}"), ofCustomer)),
    ...(await accepting(client.customer("{a}"), { setPeriod: [{ every: "month", ...bad }] })),
    ...(await accepting(client.bulk, ofBulk)),
    ...(await accepting(builder, ofBuilder)),
  ]).toEqual([]);
  expect(() => builder.require("a", { atLeast: 1, ...bad })).toThrow(QuipuError);
  expect(() => builder.run("INCR", "a", bad as never)).toThrow(QuipuError);
  // Only the whole transaction has an idempotency key.
  expect(() => builder.grant("a", "g", 1, { idempotencyKey: "k" } as never)).toThrow("unknown option");
  expect([await client.bulk.runIdempotent(["DBSIZE"]), await client.rules(), await client.locks()]).toEqual([
    0,
    [],
    [],
  ]);
});

test("connect() and open() refuse an unknown option", async () => {
  const calls = [
    () => open({ memory: true, ...bad }),
    () => connect("quipu://127.0.0.1:1", bad as never),
    () => connect("quipus://127.0.0.1:1", { tls: bad as never }),
  ];
  for (const call of calls) await expect(call()).rejects.toThrow("unknown option idempotency_key");
});
