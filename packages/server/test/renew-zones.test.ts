/** Rules and periods that were set with older time zone data get the newer offsets, from their next window on. */
import { QuipuError } from "@quipu/core";
import { changeRules, readNow, submit } from "@quipu/shard";
import { expect, onTestFinished, test, vi } from "vitest";
import { memoryReplica } from "../src/embedded/memory-replica.ts";
import { TestTime } from "../src/embedded/test-time.ts";
import { keepRules } from "../src/rules/keep-rules.ts";
import { renewZones } from "../src/rules/renew-zones.ts";

const hourMs = 3_600_000;
const bytes = (text) => new TextEncoder().encode(text);
const terms = { unit: "day", count: 1, anchorMs: 0, zone: "Asia/Tokyo" };
/** Tokyo is nine hours ahead of UTC, so its days end at 15:00 UTC. */
const stale = [{ fromMs: 0, offsetMs: 8 * hourMs }];

async function openShop() {
  const clock = new TestTime(Date.parse("2027-01-05T00:00Z"));
  const now = () => clock.wallMs();
  const replica = await memoryReplica(clock, { timeSource: { monotonicMs: now, wallMs: now } });
  onTestFinished(() => replica.close());
  const port = { replica, clock };
  const window = { ...terms, offsets: stale, knownUntilMs: Date.parse("2037-01-01") };
  const setStale = async () => {
    await changeRules(port, { database: 0, change: () => [{ database: 0, prefix: bytes("u"), window }], force: true });
    const period = { ...terms, zoneRules: { offsets: stale, yearly: [] } };
    await submit(replica, { type: "setPeriod", database: 0, key: bytes("u{a}"), period });
  };
  await setStale();
  /** Returns the ends of the windows of an old and a new key, without and with a period. */
  const ends = async (round) => {
    const keys = ["u", `u${round}`, "u{a}", `u{a}${round}`].map((key) => ({ database: 0, key: bytes(key) }));
    for (const name of keys) await submit(replica, { type: "add", ...name, delta: 1 });
    return [...new Set(keys.map((name) => new Date(replica.machine.expiresAtMsOf(name)).toISOString().slice(8, 16)))];
  };
  const renew = (version) => renewZones(port, version, () => false);
  return { port, replica, ends, renew, setStale, advance: (ms) => clock.move(replica, () => now() + ms) };
}

test("the window that has begun keeps its end, and the next one has the new offset", async () => {
  const { replica, ends, renew, advance } = await openShop();
  expect(await ends(1)).toEqual(["05T16:00"]);
  await renew("2027a");
  // 15:30 is in the hour between the new midnight and the old one.
  await advance(15.5 * hourMs);
  expect(await ends(2)).toEqual(["05T16:00"]);
  expect(await readNow(replica, { type: "get", database: 0, key: bytes("u{a}") })).toMatchObject({
    outcome: { value: 2 },
  });
  await advance(hourMs);
  expect(await ends(3)).toEqual(["06T15:00"]);
  const position = replica.machine.appliedLsn;
  await renew("2027a");
  expect(replica.machine.appliedLsn).toBe(position);
});

test("a node renews the zones by itself soon after its start", async () => {
  const { port, ends, advance } = await openShop();
  onTestFinished(keepRules(port));
  await advance(60_000);
  await advance(17 * hourMs);
  expect(await ends(1)).toEqual(["06T15:00"]);
});

test("a node with older zone data changes nothing", async () => {
  const { ends, renew, setStale, advance } = await openShop();
  await renew("2027b");
  await setStale();
  await renew("2027a");
  await advance(17 * hourMs);
  expect(await ends(1)).toEqual(["06T16:00"]);
});

test("a standby leaves the work to its primary", async () => {
  const { replica, renew } = await openShop();
  const refusal = new QuipuError("READ_ONLY", "this cluster follows another");
  const submitted = vi.spyOn(replica, "submit").mockImplementation((caller, tag) => caller.fail(tag, refusal));
  await expect(renew("2027a")).resolves.toBeUndefined();
  expect(submitted).toHaveBeenCalledOnce();
});
