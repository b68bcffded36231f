/**
 * Lets a node admit requests for a client that cannot look after passes: a proxy. It runs the SDK's keeper on its own
 * request handler, so a request that is refused at its deadline is canceled, and one that is let through is booked later.
 */
import { randomUUID } from "node:crypto";
import { type Clock, hasCode, QuipuError, withTimeout } from "@quipu/core";
import type { Log } from "@quipu/platform/process/log";
import { encodeUtf8 } from "@quipu/protocol";
import { type RequestHandler, submit } from "@quipu/shard";
import type { Admit, Attribute, Demand, Report } from "@quipu/state";
import {
  type Admission,
  customerKey,
  type Decision,
  describePass,
  entriesOf,
  isOutage,
  PassKeeper,
  type PassPorts,
} from "quipudb-client/internal";
import { decisionOf } from "./decisions.ts";

/** The time for which a stopping node goes on with the usage and the cancellations that it still owes. */
const closeWaitMs = 3_000;

export class NodePasses {
  readonly #clock: Clock;
  readonly #log: Log;
  /** By database and name of the user. Its rights may change, so the handler is that of its latest request. */
  readonly #keepers = new Map<string, { readonly keeper: PassKeeper; handler: RequestHandler }>();

  constructor(clock: Clock, log: Log) {
    this.#clock = clock;
    this.#log = log;
  }

  /** `handler` has the rights of the user. */
  keeperOf(user: string, database: number, handler: RequestHandler): PassKeeper {
    const name = `${database} ${user}`;
    const known = this.#keepers.get(name);
    if (known !== undefined) {
      known.handler = handler;
      return known.keeper;
    }
    const keeper = new PassKeeper(this.#portsOf(database, () => entry.handler));
    const entry: { readonly keeper: PassKeeper; handler: RequestHandler } = { keeper, handler };
    this.#keepers.set(name, entry);
    return keeper;
  }

  /** Logs each pass that may not be booked. */
  async close(): Promise<void> {
    const keepers = [...this.#keepers.values()].map(({ keeper }) => keeper);
    await withTimeout(this.#clock, closeWaitMs, Promise.all(keepers.flatMap((keeper) => keeper.finishAll() ?? [])));
    for (const keeper of keepers) {
      keeper.stop();
      const { passes, omitted } = keeper.takeUnbooked();
      for (const pass of passes) this.#log.warn({ reason: pass.reason }, `may not have booked ${describePass(pass)}`);
      if (omitted > 0) this.#log.warn({ count: omitted }, "may not have booked more passes");
    }
  }

  #portsOf(database: number, handler: () => RequestHandler): PassPorts {
    const clock = this.#clock;
    // The keeper reads the amounts of limits only when an estimate grows, and these passes have none.
    const decide = async (operation: Admit | Report): Promise<Decision> =>
      decisionOf((await submit(handler(), operation)).outcome) as unknown as Decision;
    return {
      clock,
      serverTimeMs: () => handler().stampNowMs(),
      uniqueId: randomUUID,
      admit(admission, { timeoutMs }, resolve, reject) {
        let isOver = false;
        const end =
          <Result>(tell: (result: Result) => void) =>
          (result: Result): void => {
            if (isOver) return;
            isOver = true;
            cancel();
            tell(result);
          };
        // After a pause of this process, the answer may be waiting to be read, or the end of the proxy's connection.
        const cancel = clock.setTimer(timeoutMs, () => clock.endOfTurn(() => end(reject)(tooLate(timeoutMs))));
        // No proxy says when its response has ended, so the request takes no slot.
        decide({ type: "admit", isMomentary: true, ...fieldsOf(admission, database, true) }).then(
          end(resolve),
          end(reject),
        );
      },
      report({ admission, ending, isLate }, resolve, reject) {
        const step = ending === "CANCEL" ? "cancel" : ending === "FINISH" ? "finish" : "renew";
        const fields = fieldsOf(admission, database, isLate && step !== "cancel");
        decide({ type: "report", step, ...fields }).then(resolve, reject);
      },
      isOutage: isNodeOutage,
      warn: (message) => this.#log.warn({}, message),
    };
  }
}

export function isNodeOutage(error: unknown): boolean {
  return isOutage(error) || hasCode(error, "ABORTED", "NOT_READY", "SHUTTING_DOWN");
}

function tooLate(timeoutMs: number): QuipuError {
  return new QuipuError("INDOUBT", `no decision within ${Math.round(timeoutMs)} ms`);
}

function fieldsOf(admission: Admission, database: number, hasAmounts: boolean) {
  const { prefix, customer, id, atMs, forMs, use, per } = admission;
  const meters = entriesOf<number>(hasAmounts ? use : []).map(([name, known]): Demand => ({
    name: encodeUtf8(name),
    known,
    estimate: null,
    used: null,
  }));
  const attributes = entriesOf<string>(hasAmounts ? per : []).map(([name, value]): Attribute => ({
    name: encodeUtf8(name),
    value: encodeUtf8(value),
  }));
  const key = encodeUtf8(customerKey(prefix, customer));
  return { database, key, id: encodeUtf8(id), bornAtMs: atMs, lifetimeMs: forMs, meters, attributes };
}
