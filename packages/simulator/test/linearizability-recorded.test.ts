/**
 * Histories in the formats of Knossos and Porcupine get their known verdicts: small ones by hand, long ones by
 * construction.
 */
import { SeededRandom } from "@quipu/core";
import { effort } from "@quipu/processes/testing";
import { expect, test } from "vitest";
import { keyModel } from "../src/linearizability/models.ts";
import { readKnossosHistory, readPorcupineHistory } from "../src/linearizability/recorded-histories.ts";
import { searchLinearization } from "../src/linearizability/search.ts";

type Store = "register" | "texts";

/** An event is `process type function value`, and for texts also its key. */
function verdictOn(store: Store, events: readonly string[]): string {
  const maps = events.map((event) => {
    const [, process, type, f, value, key] = /^(\d+) (\w+) (\w+) (\[.*\]|\S+) ?(\w*)$/.exec(event) ?? [];
    return `{:process ${process}, :type :${type}, :f :${f}, :key "${key}", :value ${value}}`;
  });
  return store === "register"
    ? searchLinearization(readKnossosHistory(`[${maps.join("\n")}]`), { model: keyModel({ initial: 0 }) }).type
    : searchLinearization(readPorcupineHistory(maps.join("\n")), { model: keyModel({ initial: "" }) }).type;
}

const reads = (value: number): string => `9 invoke read nil; 9 ok read ${value}`;
const writes = (value: number): string => `8 invoke write ${value}; 8 ok write ${value}`;
const unknownWrite = "0 invoke write 1; 0 info write 1";
const twoSwaps = "0 invoke cas [0 1]; 1 invoke cas [0 2]; 0 ok cas [0 1]";

test.each([
  ["reads during a write see old, then new", true, `0 invoke write 1; ${reads(0)}; ${reads(1)}; 0 ok write 1`],
  ["reads during a write see new, then old", false, `0 invoke write 1; ${reads(1)}; ${reads(0)}; 0 ok write 1`],
  ["a read misses an acknowledged write", false, `${writes(1)}; ${reads(0)}`],
  ["a read sees a write that begins later", false, `${reads(1)}; ${writes(1)}`],
  ["a failed write is seen", false, `0 invoke write 1; 0 fail write 1; ${reads(1)}`],
  ["an unknown write never happens", true, `${unknownWrite}; ${reads(0)}`],
  ["an unknown write happens late", true, `${unknownWrite}; ${writes(2)}; ${reads(2)}; ${reads(1)}`],
  ["an unknown write happens twice", false, `${unknownWrite}; ${reads(1)}; ${writes(2)}; ${reads(1)}`],
  ["a write that never returns is seen", true, `0 invoke write 1; ${reads(1)}`],
  ["one of two swaps wins", true, `${twoSwaps}; 1 fail cas [0 2]; ${reads(1)}`],
  ["both of two swaps win", false, `${twoSwaps}; 1 ok cas [0 2]`],
])("a register: %s", (_, isLinearizable, events) => {
  expect(verdictOn("register", events.split("; "))).toBe(isLinearizable ? "linearizable" : "not-linearizable");
});

test.each([
  ['"xy" a', true],
  ['"yx" a', true],
  ['"" b', true],
  ['"x" a', false],
  ['"xyx" a', false],
  ['"xy" b', false],
])("after two concurrent appends to key a, a get of %s", (answer, isLinearizable) => {
  const appends = ['0 invoke append "x" a', '1 invoke append "y" a', '0 ok append "x" a', '1 ok append "y" a'];
  const events = [...appends, `2 invoke get nil ${answer.at(-1)}`, `2 ok get ${answer}`];
  expect(verdictOn("texts", events)).toBe(isLinearizable ? "linearizable" : "not-linearizable");
});

interface Call {
  readonly f: string;
  readonly value: string;
  /** The last write that was acknowledged, and a value that was certainly overwritten, when the call began. */
  readonly acknowledged: string | undefined;
  readonly overwritten: string | undefined;
  /** The type and the value of its answer, once it has taken effect. */
  answer?: readonly [string, string];
}

/**
 * Records five clients of one key. Each call takes effect at one moment between its two events, so `good` is
 * linearizable. In `bad`, one read returns a value that was overwritten before the read began; no value is written
 * twice.
 */
function record(store: Store, random: SeededRandom): { readonly good: string[]; readonly bad: string[] } {
  const [read, write, change] = store === "register" ? ["read", "write", "cas"] : ["get", "put", "append"];
  const shown = (value: string): string => (store === "register" ? value : `"${value}"`);
  const calls = new Map<number, Call>();
  const good: string[] = [];
  const staleReads: (readonly [number, string])[] = [];
  let state = store === "register" ? "0" : "";
  let acknowledged: string | undefined;
  let overwritten: string | undefined;
  for (let step = 1; step <= 1_500; step++) {
    const client = random.below(5);
    const call = calls.get(client);
    if (call === undefined) {
      const f = [read, write, change][random.below(3)] as string;
      const value = f === "cas" ? `[${state} ${step}]` : store === "register" ? `${step}` : `${step},`;
      calls.set(client, { f, value, acknowledged, overwritten });
      good.push(`${client} invoke ${f} ${f === read ? "nil" : shown(value)}`);
    } else if (call.answer === undefined) {
      const [, expected, next] = /^\[(\d+) (\d+)\]$/.exec(call.value) ?? [];
      const isRefused = call.f === "cas" && expected !== state;
      if (call.f !== read && !isRefused) state = call.f === "append" ? state + call.value : (next ?? call.value);
      call.answer = [isRefused ? "fail" : "ok", call.f === read ? state : call.value];
    } else {
      calls.delete(client);
      if (call.f === write) [acknowledged, overwritten] = [call.value, call.acknowledged];
      if (call.f === read && call.overwritten !== undefined) {
        staleReads.push([good.length, `${client} ok ${read} ${shown(call.overwritten)}`]);
      }
      good.push(`${client} ${call.answer[0]} ${call.f} ${shown(call.answer[1])}`);
    }
  }
  return { good, bad: good.with(...(staleReads[random.below(staleReads.length)] as readonly [number, string])) };
}

test.each(["register", "texts"] as const)("500 concurrent calls, with and without one stale read: %s", (store) => {
  for (let seed = 1; seed <= effort(30); seed++) {
    const { good, bad } = record(store, new SeededRandom(seed));
    expect([verdictOn(store, good), verdictOn(store, bad)], `seed ${seed}`).toEqual([
      "linearizable",
      "not-linearizable",
    ]);
  }
});
