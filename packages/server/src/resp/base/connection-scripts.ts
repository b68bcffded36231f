/**
 * The scripts that one connection has sent with EVAL, so that its EVALSHA works on every shard
 * (docs/design/transactions.md#known-scripts).
 *
 * EVAL asks all shards to store the script, without waiting for them. Until all have confirmed that, each EVALSHA of
 * the connection carries the text, as if it were an EVAL. If the shards have no room, it always does.
 */
import { type Caller, type RequestHandler, machinesOf } from "@quipu/shard";
import { scriptName } from "@quipu/state";
import { connectionScriptBytesMax, connectionScriptsMax } from "../../common/limits.ts";

interface SentScript {
  readonly hash: Uint8Array;
  readonly source: Uint8Array;
  /** True if every shard has stored the script since the last EVAL. */
  isEverywhere: boolean;
  isLoading: boolean;
  /** The number of calls that have carried the text since the last EVAL. */
  calls: number;
}

/** If a shard had no room or did not answer, the connection tries again after this many calls. */
const callsPerLoad = 1_024;

export class ConnectionScripts {
  readonly #server: () => RequestHandler;
  readonly #user: () => string | undefined;
  /** Scripts by name, least recently used first. */
  readonly #scripts = new Map<string, SentScript>();
  /**
   * True after a SCRIPT FLUSH on this connection. It may still be waiting, and later remove scripts that the shards
   * have confirmed.
   */
  #hasFlushed = false;
  /** The total length of the script texts. */
  heldBytes = 0;

  /** `server` and `user` return the connection's current request handler and user name. */
  constructor(server: () => RequestHandler, user: () => string | undefined) {
    this.#server = server;
    this.#user = user;
  }

  /** Remembers a script that was sent with EVAL. Copies the text. */
  remember(hash: Uint8Array, source: Uint8Array): void {
    const name = scriptName(hash);
    const known = this.#use(name);
    const script = known ?? { hash, source: Uint8Array.from(source), isEverywhere: false, isLoading: false, calls: 0 };
    if (known === undefined) this.#add(name, script);
    // Another client may have flushed the scripts.
    script.isEverywhere = false;
    script.calls = 0;
    const isFlushed = known === undefined && this.#hasFlushed;
    if (isFlushed || machinesOf(this.#server()).some((machine) => machine.wouldKeepScript(hash))) this.#load(script);
  }

  /** Returns the text that an EVALSHA has to carry, or null if all shards have it or this connection does not. */
  sourceFor(hash: Uint8Array): Uint8Array | null {
    const script = this.#scripts.size === 0 ? undefined : this.#use(scriptName(hash));
    if (script === undefined || script.isEverywhere) return null;
    if (script.calls++ % callsPerLoad === 0) this.#load(script);
    return script.source;
  }

  /** True if EVALSHA would carry the text, so that it does not matter whether the shards have it. */
  carries(hash: Uint8Array): boolean {
    return this.#scripts.get(scriptName(hash))?.isEverywhere === false;
  }

  /** Forgets a script, such as one that does not compile. */
  forget(hash: Uint8Array): void {
    const name = scriptName(hash);
    this.heldBytes -= this.#scripts.get(name)?.source.length ?? 0;
    this.#scripts.delete(name);
  }

  /** Forgets all scripts, for SCRIPT FLUSH. */
  forgetAll(): void {
    this.#scripts.clear();
    this.heldBytes = 0;
    this.#hasFlushed = true;
  }

  #use(name: string): SentScript | undefined {
    const script = this.#scripts.get(name);
    // Only the least recently used scripts are evicted, so the order does not matter while there is much room.
    const isFilling = this.#scripts.size > connectionScriptsMax / 2 || this.heldBytes > connectionScriptBytesMax / 2;
    if (script !== undefined && isFilling && this.#scripts.delete(name)) this.#scripts.set(name, script);
    return script;
  }

  #add(name: string, script: SentScript): void {
    this.#scripts.set(name, script);
    this.heldBytes += script.source.length;
    for (const { hash } of this.#scripts.values()) {
      if (this.#scripts.size <= connectionScriptsMax && this.heldBytes <= connectionScriptBytesMax) return;
      this.forget(hash);
    }
  }

  /**
   * Asks all shards to store the script. It uses a separate caller, so that a shard without a majority does not delay
   * the connection's replies.
   */
  #load(script: SentScript): void {
    if (script.isLoading) return;
    script.isLoading = true;
    const end = (isStored: boolean): void => {
      script.isLoading = false;
      script.isEverywhere = isStored && !this.#hasFlushed;
    };
    const caller: Caller = {
      user: this.#user(),
      deliver: (_, outcome) => end(outcome.type === "ok"),
      fail: () => end(false),
      deliverInteger() {},
      localReply() {},
      flush() {},
    };
    const { hash, source } = script;
    const command = { type: "loadScript", database: null, script: { hash, source, isFromEval: true } } as const;
    this.#server().submit(caller, 0, { type: "write", command });
  }
}
