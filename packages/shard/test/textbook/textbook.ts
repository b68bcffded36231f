/**
 * Two commit protocols as textbooks describe them, with one process for each role and no replication. Documents and
 * tests use them to show failures that Quipu's protocols do not have (docs/design/transactions.md#commit).
 *
 * Two-phase commit: Gray, "Notes on Data Base Operating Systems" (1978). A site that has voted yes and hears nothing
 * more waits.
 *
 * Three-phase commit: Skeen, "Nonblocking Commit Protocols" (SIGMOD 1981), where sites may crash but links may not
 * fail. A site that hears nothing more decides by its own state: voted → abort; pre-committed → commit.
 */
import type { Random } from "@quipu/core";
import { Scheduler } from "@quipu/simulator";
import { drawColumns, type TimelineEvent } from "./timeline.ts";

export type TextbookProtocol = "two-phase" | "three-phase";

/** A fault of one site at one moment. Site 0 is the coordinator. */
export interface TextbookFault {
  readonly atMs: number;
  /** `crash`: the site stops for ever. `cut`: no message passes between it and the others any more. */
  readonly type: "crash" | "cut";
  readonly site: number;
}

export type Decision = "committed" | "aborted";

export interface TextbookResult {
  /** The decision of each participant. Undefined if it still waits and holds its locks. */
  readonly decisions: readonly (Decision | undefined)[];
  readonly timeline: string;
}

type SiteState = "idle" | "voted" | "pre-committed" | Decision;

type MessageType = "can commit?" | "yes" | "pre-commit" | "ready" | "commit";

const coordinator = 0;
/** The one-way delay of a message. */
const delayMs = 5;
/** The time after which a site considers the others dead: several round trips. */
const timeoutMs = 50;
/** The end of a run. Everything that can be decided is decided by then. */
const endMs = 1_000;

/** Runs one transaction over `participants` sites that all vote yes. */
export function runTextbook(
  protocol: TextbookProtocol,
  participants: number,
  faults: readonly TextbookFault[],
  random: Random,
): TextbookResult {
  const run = new TextbookRun(protocol, participants, random);
  for (const fault of faults) run.plan(fault);
  return run.finish();
}

class TextbookRun {
  readonly #protocol: TextbookProtocol;
  readonly #scheduler: Scheduler;
  readonly #names: readonly string[];
  readonly #events: TimelineEvent[] = [];
  readonly #crashed: Set<number> = new Set();
  readonly #cut: Set<number> = new Set();
  /** The state of each site, including the coordinator. */
  readonly #states: SiteState[];
  readonly #heard: Map<MessageType, Set<number>> = new Map();

  constructor(protocol: TextbookProtocol, participants: number, random: Random) {
    this.#protocol = protocol;
    this.#scheduler = new Scheduler(random);
    this.#names = ["coordinator", ...Array.from({ length: participants }, (_, index) => `site ${index + 1}`)];
    this.#states = this.#names.map(() => "idle");
    this.#at(0, () => this.#tellAll("can commit?"));
  }

  plan({ atMs, type, site }: TextbookFault): void {
    this.#at(atMs, () => {
      (type === "crash" ? this.#crashed : this.#cut).add(site);
      this.#note(site, type === "crash" ? "crashes" : "is cut off");
    });
  }

  finish(): TextbookResult {
    while (this.#nowMs <= endMs && this.#scheduler.step());
    const decisions = this.#states.slice(1).map((state) => (isDecision(state) ? state : undefined));
    decisions.forEach((decision, index) => {
      const isWaiting = decision === undefined && !this.#crashed.has(index + 1);
      if (isWaiting) this.#events.push({ atMs: endMs, site: index + 1, text: "still waits, locked" });
    });
    return { decisions, timeline: drawColumns(this.#names, this.#events) };
  }

  get #nowMs(): number {
    return Math.round(this.#scheduler.nowUs / 1000);
  }

  #at(atMs: number, action: () => void): void {
    this.#scheduler.schedule(atMs * 1000, undefined, action);
  }

  #note(site: number, text: string): void {
    this.#events.push({ atMs: this.#nowMs, site, text });
  }

  #tellAll(type: MessageType): void {
    if (this.#crashed.has(coordinator)) return;
    this.#note(coordinator, `${type} →`);
    for (let site = 1; site < this.#names.length; site++) this.#send(coordinator, site, type);
  }

  #send(from: number, to: number, type: MessageType): void {
    this.#at(delayMs, () => {
      // A cut link also loses the messages in flight.
      if (this.#crashed.has(to) || this.#cut.has(from) !== this.#cut.has(to)) return;
      if (to === coordinator) this.#answered(from, type);
      else this.#asked(to, type);
    });
  }

  /** Handles an answer at the coordinator, which waits for all sites before each step. */
  #answered(from: number, type: MessageType): void {
    const heard = this.#heard.get(type) ?? new Set();
    this.#heard.set(type, heard.add(from));
    if (heard.size < this.#names.length - 1) return;
    if (type === "yes" && this.#protocol === "three-phase") {
      this.#tellAll("pre-commit");
      // All have voted yes. A site that stops answering is considered dead, and the others need not wait for it.
      this.#at(timeoutMs, () => this.#commit());
    } else this.#commit();
  }

  #commit(): void {
    if (isDecision(this.#states[coordinator])) return;
    this.#states[coordinator] = "committed";
    this.#tellAll("commit");
  }

  #asked(site: number, type: MessageType): void {
    switch (type) {
      case "can commit?":
        this.#states[site] = "voted";
        this.#note(site, "yes");
        this.#send(site, coordinator, "yes");
        break;
      case "pre-commit":
        this.#states[site] = "pre-committed";
        this.#note(site, "ready");
        this.#send(site, coordinator, "ready");
        break;
      default:
        this.#decide(site, "committed", "commits");
        return;
    }
    if (this.#protocol === "three-phase") this.#watch(site, this.#states[site]);
  }

  /** Applies Skeen's rule to a site that hears nothing more. The rule is correct only if silence means a crash. */
  #watch(site: number, state: SiteState | undefined): void {
    this.#at(timeoutMs + delayMs * 4, () => {
      if (this.#states[site] !== state || this.#crashed.has(site)) return;
      if (state === "pre-committed") this.#decide(site, "committed", "hears nothing: commits");
      else this.#decide(site, "aborted", "hears nothing: aborts");
    });
  }

  #decide(site: number, decision: Decision, text: string): void {
    if (isDecision(this.#states[site])) return;
    this.#states[site] = decision;
    this.#note(site, text);
  }
}

function isDecision(state: string | undefined): state is Decision {
  return state === "committed" || state === "aborted";
}
