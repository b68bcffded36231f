/**
 * Reads the files with a process' secrets and certificates again while it runs, so that they can be replaced without a
 * restart (docs/design/security.md#replacing-secrets).
 */
import { createHash } from "node:crypto";
import { type Clock, Listeners } from "@quipu/core";
import { Controller, type ControllerMonitor, longRestMs } from "@quipu/shard";
import type { Log } from "../process/log.ts";

/** The interval between two reads of the files. A resting node reads them every {@link longRestMs}. */
export const secretCheckMs = 1_000;

/** What the files have now, if it is not what is in use. */
export interface FileChange {
  /** Equal for two reads if the files have not changed in between. */
  readonly content: string;
  /** True if {@link accept} logs in somewhere. Many failed logins can lock an account, so it is repeated rarely. */
  readonly logsIn?: boolean;
  /** Checks the new content and uses it. Throws or rejects, and changes nothing, if it is unfit. */
  accept(): Promise<void> | void;
}

/** Files that are replaced together. Their owner keeps the last good content. */
export abstract class SecretFiles {
  /** The setting that names the files, for messages. */
  abstract readonly setting: string;
  readonly #listeners = new Listeners();

  /** Reads the files. Returns undefined if they have what is in use, and throws if they cannot be read. */
  abstract findChange(nowMs: number): FileChange | undefined;

  /** The time at which the content expires, in milliseconds since 1970. Undefined if it never does. */
  get expiresAtMs(): number | undefined {
    return undefined;
  }

  /** Calls `listener` whenever new content is in use. Returns a function that removes the listener. */
  onRenewal(listener: () => void): () => void {
    return this.#listeners.add(listener);
  }

  protected renewed(): void {
    this.#listeners.notify();
  }
}

/** The number of hexadecimal digits that tell two secrets apart in a status. */
export const fingerprintDigits = 8;

/** Returns the start of the SHA-256 of a secret or certificate. */
export function fingerprintOf(content: string | Uint8Array): string {
  return createHash("sha256").update(content).digest("hex").slice(0, fingerprintDigits);
}

export interface WatchContext {
  readonly clock: Clock;
  readonly log: Log;
  readonly monitor?: ControllerMonitor | undefined;
}

/** Starts reading the files periodically. Returns a function that stops this. */
export function watchSecrets(all: Iterable<SecretFiles | undefined>, context: WatchContext): () => void {
  const watches = [...new Set(all)].flatMap((files) => (files === undefined ? [] : new Watch(files, context)));
  if (watches.length === 0) return () => undefined;
  const reconcile = async (): Promise<void> => {
    for (const watch of watches) await watch.check();
    const problems = watches.flatMap(({ problem }) => problem ?? []);
    if (problems.length > 0) loop.alarm(problems.join("; "), () => watches.every(({ problem }) => !problem));
  };
  const loop = new Controller(context, { name: "secrets", intervalMs: secretCheckMs, restMs: longRestMs, reconcile });
  return () => void loop.close();
}

const dayMs = 86_400_000;
/** A warning is logged if a certificate expires within this many days. */
const expiryWarningDays = 14;

/** The pause after a failed login doubles from the first of these to the second, while the content stays the same. */
const loginPauseMsMin = 60_000;
const loginPauseMsMax = 900_000;

class Watch {
  /** Why the content of the files is not in use. */
  problem: string | undefined;
  readonly #files: SecretFiles;
  readonly #context: WatchContext;
  /** The content of the change that the last check found. */
  #seen: string | undefined;
  /** Set after a login with that content has failed. */
  #pause: { readonly ms: number; readonly endMs: number } | undefined;
  #warnedAtMs = -Infinity;

  constructor(files: SecretFiles, context: WatchContext) {
    this.#files = files;
    this.#context = context;
  }

  async check(): Promise<void> {
    const { clock, log, monitor } = this.#context;
    const { setting } = this.#files;
    this.#warnOfExpiry();
    const before = this.#seen;
    const change = this.#findChange();
    this.#seen = change?.content;
    if (this.#seen !== before) this.#pause = undefined;
    if (change === undefined) return void (this.problem = undefined);
    // Files may be written in place, and one after the other. So only what two checks in a row have found counts.
    if (change.content !== before) return monitor?.activity.alert();
    if (clock.monotonicMs() < (this.#pause?.endMs ?? -Infinity)) return;
    try {
      await change.accept();
      this.problem = undefined;
      log.info({ setting }, "now using the new secret or certificate");
    } catch (error) {
      const { message } = error as Error;
      if (message !== this.problem) log.error({ error: message }, "still using the old secret or certificate");
      this.problem = message;
      if (change.logsIn !== true) return;
      const ms = this.#pause === undefined ? loginPauseMsMin : Math.min(2 * this.#pause.ms, loginPauseMsMax);
      this.#pause = { ms, endMs: clock.monotonicMs() + ms };
    }
  }

  #findChange(): FileChange | undefined {
    try {
      return this.#files.findChange(this.#context.clock.wallMs());
    } catch (error) {
      return { content: String(error), accept: () => Promise.reject(error as Error) };
    }
  }

  #warnOfExpiry(): void {
    const { clock, log } = this.#context;
    const leftMs = (this.#files.expiresAtMs ?? Infinity) - clock.wallMs();
    if (leftMs > expiryWarningDays * dayMs || clock.monotonicMs() - this.#warnedAtMs < dayMs) return;
    this.#warnedAtMs = clock.monotonicMs();
    const days = Math.floor(leftMs / dayMs);
    const text = days < 0 ? "the certificate has expired" : "the certificate expires soon";
    log.warn({ setting: this.#files.setting, days }, text);
  }
}
