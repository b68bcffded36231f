/** No list of operations is accepted if it can be read in two ways. Each command's own parser says what it would take. */
import { type CommandArgument, operationCommands, readSyntax, Refusal } from "@quipu/state/redis";
import { expect, test } from "vitest";
import { keyRuleCommands } from "../src/resp/commands/key-rules.ts";
import { OperationList, planOperation } from "../src/resp/commands/operation-words.ts";

type Words = readonly string[];
const bytesOf = (words: Words): Buffer[] => words.map((word) => Buffer.from(word));

function read(words: Words): number {
  const [list, args] = [new OperationList(0, "batch"), bytesOf(words)];
  for (let at = 0; at < args.length;) at = list.read(args, at);
  return list.operations.length;
}

function succeeds(parse: () => unknown): boolean {
  try {
    parse();
    return true;
  } catch (error) {
    if (error instanceof Refusal) return false;
    throw error;
  }
}

/** The fewest words for an argument. */
function wordsOf({ isOptional, token, type, parts }: CommandArgument, value: string): Words {
  if (isOptional) return [];
  const inner = (type === "oneof" ? parts.slice(0, 1) : parts).flatMap((part) => wordsOf(part, value));
  return [...(token === undefined ? [] : [token]), ...(parts.length > 0 || type === "pure-token" ? inner : [value])];
}

const table = [...operationCommands, ...keyRuleCommands].filter(
  ({ keys, name }) => keys !== undefined && !name.includes("|"),
);
const shortest = (name: string, syntax: string | undefined, value: string): Words => [
  name,
  ...readSyntax(syntax ?? "").flatMap((argument) => wordsOf(argument, value)),
];

test("if a command could take the next operation as its arguments, it needs a word count", () => {
  const followers = table.flatMap(({ name, shortName, syntax }) =>
    [name, ...(shortName === undefined ? [] : [shortName])].map((each) => shortest(each, syntax, "2")),
  );
  const ambiguous = new Set<string>();
  for (const { name, syntax } of table.filter(({ arity }) => arity < 0)) {
    const first = shortest(name, syntax, "1");
    expect(read(first), name).toBe(1);
    for (const second of followers) {
      const isOne = (more: Words): boolean => succeeds(() => planOperation(bytesOf([...first, ...more]), 0));
      // If only its name fits, the second reading needs a key that is named like a command.
      const asOption =
        second.length === 2 && isOne(second.slice(0, 1)) ? [...second.with(1, "strlen"), "incr", "incr"] : undefined;
      const rest = isOne(second) ? second : asOption;
      if (rest === undefined) continue;
      ambiguous.add(name);
      expect(
        succeeds(() => read([...first, ...rest])),
        [...first, ...rest].join(" "),
      ).toBe(false);
      expect(read([`*${first.length}`, ...first, ...second])).toBe(2);
    }
  }
  expect([...ambiguous]).toEqual(expect.arrayContaining(["q.settle", "q.hold", "del", "hset", "set", "getex"]));
});

test.each(["SET a 1 GET b", "Q.SETTLE job INCRBY a 1", "Q.SETTLE job *3 ADD a 1", "ZADD z 1 m INCR a", "GET a DEL b"])(
  "%s has one reading",
  (line) => expect(read(line.split(" "))).toBe(2),
);
