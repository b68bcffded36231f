import { describe, expect, it } from "vitest";
import { SeededRandom } from "@quipu/core";
import { findContradiction, type RegisterTransaction } from "@quipu/simulator";

type Part = Partial<Pick<RegisterTransaction, "reads" | "writes">>;

function transaction(name: string, invokedAt: number, returnedAt: number, part: Part): RegisterTransaction {
  return { name, invokedAt, returnedAt, reads: [], writes: [], ...part };
}

const write = (key: string, value: string, previous: string | null = null) => ({ key, value, previous });
const read = (key: string, value: string | null) => ({ key, value });

describe("strict serializability", () => {
  it("finds nothing wrong with an order that explains everything", () => {
    const history = [
      transaction("a", 0, 10, { writes: [write("x", "1"), write("y", "1")] }),
      transaction("b", 5, 20, { reads: [read("x", "1")], writes: [write("y", "2", "1")] }),
      transaction("c", 21, 30, { reads: [read("x", "1"), read("y", "2")] }),
    ];
    expect(findContradiction(history)).toBeUndefined();
  });

  it.each([
    [
      "a lost update",
      [transaction("a", 0, 10, { writes: [write("x", "1")] }), transaction("b", 0, 10, { writes: [write("x", "2")] })],
      /one change is lost/,
    ],
    ["a value that was never committed", [transaction("a", 0, 10, { reads: [read("x", "9")] })], /nobody wrote/],
    [
      "write skew",
      [
        transaction("a", 0, 10, { reads: [read("y", null)], writes: [write("x", "1")] }),
        transaction("b", 0, 10, { reads: [read("x", null)], writes: [write("y", "1")] }),
      ],
      /→/,
    ],
    [
      "a long fork",
      [
        transaction("a", 0, 90, { writes: [write("x", "1")] }),
        transaction("b", 0, 90, { writes: [write("y", "1")] }),
        transaction("c", 0, 90, { reads: [read("x", "1"), read("y", null)] }),
        transaction("d", 0, 90, { reads: [read("x", null), read("y", "1")] }),
      ],
      /→/,
    ],
    [
      "half of a transaction",
      [
        transaction("a", 0, 90, { writes: [write("x", "1"), write("y", "1")] }),
        transaction("b", 0, 90, { reads: [read("x", "1"), read("y", null)] }),
      ],
      /→/,
    ],
    [
      "a read of what was replaced before it began",
      [transaction("a", 0, 10, { writes: [write("x", "1")] }), transaction("b", 11, 20, { reads: [read("x", null)] })],
      /before this began/,
    ],
  ])("sees %s", (_, history, message) => {
    expect(findContradiction(history)).toMatch(message);
  });

  it("judges random histories as trying every order does", () => {
    const random = new SeededRandom(5);
    const verdicts = { yes: 0, no: 0 };
    for (let round = 0; round < 4_000; round++) {
      const history = randomHistory(random);
      const isSerializable = someOrderFits(history, new Map(), new Set());
      verdicts[isSerializable ? "yes" : "no"] += 1;
      expect(findContradiction(history) === undefined, JSON.stringify(history)).toBe(isSerializable);
    }
    expect(Math.min(verdicts.yes, verdicts.no)).toBeGreaterThan(400);
  });
});

/**
 * Draws up to four transactions on two keys. Their reads and replaced values are drawn from the values that they write.
 */
function randomHistory(random: SeededRandom): readonly RegisterTransaction[] {
  const count = 2 + random.below(3);
  const keys = ["x", "y"];
  const plans = Array.from({ length: count }, (_, index) =>
    keys.map((key) => ({ key, isWrite: random.chance(1, 2), value: `${key}${index}`, isUsed: random.chance(2, 3) })),
  );
  return plans.map((plan, index) => {
    const invokedAt = random.below(40);
    const seen = (key: string): string | null => {
      const others = plans.flatMap((other, at) =>
        at === index ? [] : other.filter((one) => one.key === key && one.isWrite && one.isUsed),
      );
      const chosen = random.below(others.length + 1);
      return others[chosen]?.value ?? null;
    };
    const used = plan.filter(({ isUsed }) => isUsed);
    return transaction(`t${index}`, invokedAt, invokedAt + 1 + random.below(60), {
      reads: used.filter(({ isWrite }) => !isWrite).map(({ key }) => read(key, seen(key))),
      writes: used.filter(({ isWrite }) => isWrite).map(({ key, value }) => write(key, value, seen(key))),
    });
  });
}

function someOrderFits(
  history: readonly RegisterTransaction[],
  state: ReadonlyMap<string, string>,
  done: ReadonlySet<RegisterTransaction>,
): boolean {
  const left = history.filter((each) => !done.has(each));
  if (left.length === 0) return true;
  return left.some((next) => {
    if (left.some((other) => other !== next && other.returnedAt < next.invokedAt)) return false;
    const fits = (key: string, value: string | null): boolean => (state.get(key) ?? null) === value;
    if (!next.reads.every(({ key, value }) => fits(key, value))) return false;
    if (!next.writes.every(({ key, previous }) => fits(key, previous))) return false;
    const after = new Map(state);
    for (const { key, value } of next.writes) after.set(key, value);
    return someOrderFits(history, after, new Set([...done, next]));
  });
}
