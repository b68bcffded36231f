/**
 * A worker of `npm run demo -- --plans`: a process that streams answers under plans, until it is killed or its input ends.
 * It reads a {@link Order} from each line, and writes a {@link Delivery} on each.
 */
import { createInterface } from "node:readline";
import { setTimeout as delay } from "node:timers/promises";
import { connect, type Pass, QuipuError } from "quipudb-client";
import { type Delivery, type Ending, estimateTokens, type Job, lapseMs, type Order, timeoutMs } from "./jobs.ts";

const quipu = await connect(process.argv[2] ?? "", { requestTimeoutMs: timeoutMs });
const api = quipu.plans();
/** The jobs whose callers are still there. */
const connected = new Set<string>();

/** A write to a pipe is synchronous, so a killed worker has never counted more than its caller gets. */
const deliver = (delivery: Delivery): void => void process.stdout.write(`${JSON.stringify(delivery)}\n`);

/** With an id of its own, a request whose fate is in doubt after a failover has to be repeated. */
async function admit(customer: string, id: string): Promise<Pass> {
  const options = { id, estimate: { tokens: estimateTokens }, forMs: lapseMs, timeoutMs };
  try {
    return await api.admit(customer, { requests: 1 }, options);
  } catch (error) {
    if (error instanceof QuipuError && error.code === "INDOUBT") return await admit(customer, id);
    throw error;
  }
}

async function stream({ id, customer, chunks }: Job): Promise<Ending> {
  const pass = await admit(customer, id);
  if (pass.outage !== undefined) throw pass.outage;
  if (!pass.allowed) return pass.status === 402 ? "unpaid" : "limited";
  try {
    for (const { afterMs, tokens } of chunks) {
      await delay(afterMs);
      if (!connected.has(id)) return "disconnected";
      if (pass.signal.aborted) return "stopped";
      deliver({ id, tokens });
      pass.use({ tokens });
    }
    return "completed";
  } finally {
    await pass.finish();
  }
}

for await (const line of createInterface(process.stdin)) {
  const order = JSON.parse(line) as Order;
  const { id } = order;
  if (order.type === "disconnect") connected.delete(id);
  else {
    connected.add(id);
    // An error ends the process, and with it the demo.
    void stream(order).then((ending) => {
      connected.delete(id);
      deliver({ id, ending });
    });
  }
}
await quipu.close();
