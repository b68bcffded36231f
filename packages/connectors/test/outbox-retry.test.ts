/** A row from a backup that was made before the row was refused and retried does not run again. */
import { NodeClock } from "@quipu/platform/ports/node-clock";
import { afterTest, openTestServer } from "@quipu/testkit/fixtures/resp-server";
import { Pipeline } from "quipudb-client/pipeline";
import { expect, test } from "vitest";
import { OnceSender } from "../src/outbox/once-sender.ts";

const minuteMs = 60_000;
const dayMs = 86_400_000;

class SkippingClock extends NodeClock {
  skippedMs = 0;

  override monotonicMs() {
    return super.monotonicMs() + this.skippedMs;
  }

  override wallMs() {
    return super.wallMs() + this.skippedMs;
  }
}

async function openShop(command) {
  const clock = new SkippingClock();
  const { port, client: rawClient } = await openTestServer({}, { clock });
  const address = `quipu://127.0.0.1:${port}`;
  const raw = await rawClient();
  await raw.ask("Q.RULE SET stock: MIN 0 RETENTION 7d");
  const sender = new OnceSender({ openLink: () => Pipeline.open(address), clock, onTrouble: () => undefined });
  afterTest(() => sender.close());
  let locks = 0;
  const settle = async (row) => {
    const name = `table${locks++}`;
    const [token] = /(?<=:)\d+/.exec(await raw.ask(`Q.LOCK ${name} 60000`));
    return await sender.settle([row], { name, token: BigInt(token) }, new AbortController().signal);
  };
  const row = { id: "1", once: "first", command, sentAtMs: Date.now(), mayHaveBeenRefused: true, hasReference: true };
  const refuse = async (each) => ({ ...each, once: (await settle(each)).refused[0].retryKey });
  return { clock, raw, row, settle, refuse };
}

test.each([2 * minuteMs, 3 * dayMs])("it gets the reply of its retry %d ms later", async (laterMs) => {
  const { clock, raw, row, settle, refuse } = await openShop("DECRBY stock:hat 2");
  const second = await refuse(row);
  const third = await refuse(second);
  await raw.ask("SET stock:hat 10");
  expect((await settle(third)).answered).toMatchObject([{ reply: "8" }]);
  clock.skippedMs = laterMs;
  for (const restored of [row, second]) expect((await settle(restored)).answered).toMatchObject([{ reply: "8" }]);
  expect(await raw.ask("INCRBY stock:hat 0")).toBe(":8\r\n");
});

test("without a retry, it runs once", async () => {
  const { clock, raw, row, settle, refuse } = await openShop("DECRBY stock:hat 2");
  const second = await refuse(row);
  await raw.ask("SET stock:hat 10");
  clock.skippedMs = 2 * minuteMs;
  for (const each of [row, second, row]) expect((await settle(each)).answered).toMatchObject([{ reply: "8" }]);
});

test("a refusal that has changed something is repeated", async () => {
  const { clock, raw, row, refuse } = await openShop("Q.TRANSACTION INCR sold CAS seat 4 6");
  const second = await refuse(row);
  clock.skippedMs = 2 * minuteMs;
  expect(await refuse(row)).toEqual(second);
  expect(await raw.ask("INCRBY sold 0")).toBe(":1\r\n");
});
