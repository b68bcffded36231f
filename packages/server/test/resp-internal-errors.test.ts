/** An exception in a RESP connection ends that connection, is counted, and disturbs no other client. */
import type { Caller, ReplicaHandler } from "@quipu/shard";
import type { OutcomeValue } from "@quipu/state";
import { openTestServer } from "@quipu/testkit/fixtures/resp-server";
import { expect, test } from "vitest";

/** Throws when DEL is submitted, and answers APPEND with an outcome that cannot be written. */
function withBugs(replica: ReplicaHandler): ReplicaHandler {
  const submit: ReplicaHandler["submit"] = (caller, tag, request) => {
    const type = request.type === "write" ? request.command.type : undefined;
    if (type === "delete") throw new Error("a bug");
    if (type !== "append") return replica.submit(caller, tag, request);
    const deliver = (): void => caller.deliver(tag, { type: "array", items: [undefined] } as unknown as OutcomeValue);
    const flush = (): void => caller.flush();
    const broken: Caller = { deliver, deliverInteger: deliver, fail: deliver, localReply: deliver, flush };
    return replica.submit(broken, tag, request);
  };
  return new Proxy(replica, {
    get(target, name): unknown {
      const value: unknown = name === "submit" ? submit : Reflect.get(target, name);
      return typeof value === "function" ? value.bind(target) : value;
    },
  });
}

test.each(["DEL a", "APPEND a 1"])("a bug in %s ends only its connection", async (command) => {
  const { client, server } = await openTestServer({}, { wrap: withBugs });
  const [victim, other] = [await client(), await client()];
  victim.lines(command);
  await victim.closed();
  expect(await other.ask("INCR b")).toBe(":1\r\n");
  expect(server.statistics.errorsByReason.get("INTERNAL")).toBe(1);
});
