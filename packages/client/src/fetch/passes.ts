/** Gives each pass a keeper of its own, so that its timers and reports belong to the request that has admitted it. */
import { invalidConfiguration, type QuipuError } from "@quipu/core";
import { RespWriter } from "@quipu/protocol/resp";
import { type Limit, patiently } from "../deadline.ts";
import type { Operation } from "../operations.ts";
import {
  admitCommand,
  customerKey,
  isPassOutage,
  reportCommand,
  writeAdmission,
  writeReport,
} from "../pass-commands.ts";
import type {
  Admission,
  AdmissionLimit,
  MeterAmounts,
  OnDecision,
  OnError,
  PassPorts,
  Report,
} from "../passes/decision.ts";
import { type AdmitOptions, type Book, type Passes, PassKeeper, type WaitUntil } from "../passes/keeper.ts";
import type { Pass } from "../passes/pass.ts";
import type { UnbookedPass } from "../passes/unbooked.ts";
import type { Resolve } from "../transport.ts";
import { WaitGroup } from "../wait-group.ts";
import { type FetchTransport, sameTimeMs, warn } from "./transport.ts";
import { stopwatch, webClock } from "./web-clock.ts";

/**
 * Workers end 30 seconds after their response. Under `waitUntil`, a report is therefore short, and the last one is not
 * repeated after `endingMsMax`. With a renewal before it, that leaves `onUnbooked` about five seconds.
 */
const shortReport: Limit = { isPatient: true, timeoutMs: 5_000 };
const endingMsMax = 12_000;

export class FetchPasses implements Passes {
  readonly #transport: FetchTransport;

  constructor(transport: FetchTransport) {
    this.#transport = transport;
  }

  async admit(book: Book, customer: string, use: MeterAmounts, options: AdmitOptions): Promise<Pass> {
    const waitUntil = (options as AdmitOptions | null)?.waitUntil ?? this.#transport.waitUntil;
    const { navigator } = globalThis as { readonly navigator?: { readonly userAgent: string } };
    // Otherwise usage would be lost without a sign.
    if (waitUntil === undefined && navigator?.userAgent === "Cloudflare-Workers")
      throw invalidConfiguration(
        'a pass in a Worker needs connect(address, { waitUntil }): import it from "cloudflare:workers"',
      );
    const ports = new OwnPorts(this.#transport, waitUntil, "admitted");
    return await new PassKeeper(ports).admit(ports.bookOf(book), customer, use, options);
  }

  end(...call: Parameters<Passes["end"]>): Promise<void> {
    return this.#keeperOfOthers().end(...call);
  }

  resend(pass: UnbookedPass): Promise<void> {
    return this.#keeperOfOthers().resend(pass);
  }

  #keeperOfOthers(): PassKeeper {
    return new PassKeeper(new OwnPorts(this.#transport, this.#transport.waitUntil, "foreign"));
  }
}

/** The ports of one pass. All its timers and requests run under `waitUntil`. */
class OwnPorts implements PassPorts {
  readonly #transport: FetchTransport;
  readonly #waitUntil: WaitUntil | undefined;
  /** False for a pass that was admitted elsewhere. Its time is right, and its one report has a caller. */
  readonly #isAdmittedHere: boolean;
  readonly #work = new WaitGroup();
  /** The times of the keeper count from this estimate of the cluster's, which may turn out to be wrong. */
  readonly #startMs: number;
  readonly #elapsedMs = stopwatch();
  /** By id, the time since the first attempt to end it. Usage after the end of a pass has ids of its own. */
  readonly #endings = new Map<string, () => number>();
  readonly #final = new WeakSet<QuipuError>();

  constructor(transport: FetchTransport, waitUntil: WaitUntil | undefined, kind: "admitted" | "foreign") {
    this.#transport = transport;
    this.#waitUntil = waitUntil;
    this.#isAdmittedHere = kind === "admitted";
    this.#startMs = transport.servers.timeMs();
  }

  readonly clock: PassPorts["clock"] = {
    monotonicMs: () => webClock.monotonicMs(),
    // A keeper cancels its timer only when its client closes, which this one never does.
    setTimer: (delayMs, callback) => {
      const end = this.#beginWork();
      return webClock.setTimer(delayMs, () => end(callback));
    },
    endOfTurn: (callback) => void this.clock.setTimer(0, callback),
  };

  serverTimeMs(): number {
    return Math.max(0, Math.floor(this.#startMs + this.#elapsedMs()));
  }

  uniqueId(): string {
    return this.#transport.uniqueId();
  }

  admit(admission: Admission, limit: AdmissionLimit, resolve: OnDecision, reject: OnError): void {
    const write: Write = (out, key, atMs) => writeAdmission(out, key, admission, atMs);
    this.#send(admitCommand, admission, write, limit, resolve, reject);
  }

  report(report: Report, resolve: OnDecision, reject: OnError): void {
    const { admission, ending } = report;
    const isHurried = this.#waitUntil !== undefined && this.#isAdmittedHere;
    if (isHurried && ending !== undefined && !this.#endings.has(admission.id))
      this.#endings.set(admission.id, stopwatch());
    const write: Write = (out, key, atMs) => writeReport(out, key, report, atMs);
    this.#send(reportCommand, admission, write, isHurried ? shortReport : patiently, resolve, (error) => {
      if ((this.#endings.get(admission.id)?.() ?? 0) >= endingMsMax) this.#final.add(error);
      reject(error);
    });
  }

  refusalOfLate(): QuipuError | undefined {
    return this.#transport.refusalOfCall(true);
  }

  isOutage(error: QuipuError): boolean {
    return isPassOutage(error) && !this.#final.has(error);
  }

  warn(message: string): void {
    warn(message);
  }

  /** Returns the book with a handler that gets the right time, and for which the runtime waits. */
  bookOf({ prefix, onUnbooked }: Book): Book {
    if (onUnbooked === undefined) return { prefix, onUnbooked };
    return {
      prefix,
      onUnbooked: (pass) => {
        const done = this.#beginWork();
        return Promise.resolve({ ...pass, atMs: this.#corrected(pass.atMs) })
          .then(onUnbooked)
          .finally(done);
      },
    };
  }

  #send(
    operation: Operation,
    admission: Admission,
    write: Write,
    limit: Limit,
    resolve: OnDecision,
    reject: OnError,
  ): void {
    const key = customerKey(admission.prefix, admission.customer);
    let atMs = this.#corrected(admission.atMs);
    const bytes = (): Uint8Array => {
      const out = new RespWriter(3);
      write(out, key, atMs);
      return out.take();
    };
    const correctTime = (): boolean => {
      const refusedMs = atMs;
      atMs = this.#corrected(admission.atMs);
      return Math.abs(atMs - refusedMs) >= sameTimeMs;
    };
    const settle = this.#beginWork();
    const answer: OnDecision = (decision) => settle(() => resolve(decision));
    this.#transport.send({ operation, bytes, correctTime }, limit, answer as Resolve, (error) =>
      settle(() => reject(error)),
    );
  }

  /** Converts a time of the keeper, by what the client has since learned about the cluster's. */
  #corrected(atMs: number): number {
    const errorMs = this.#transport.servers.timeMs() - this.serverTimeMs();
    return this.#isAdmittedHere && Math.abs(errorMs) >= sameTimeMs ? Math.max(0, Math.floor(atMs + errorMs)) : atMs;
  }

  /** Keeps the request alive until the returned function has run its argument. Call that once. */
  #beginWork(): (last?: () => void) => void {
    this.#work.add();
    if (this.#work.size === 1) this.#waitUntil?.(this.#work.wait());
    return (last) => {
      try {
        last?.();
      } finally {
        this.#work.done();
      }
    };
  }
}

type Write = (out: RespWriter, key: string, atMs: number) => void;
