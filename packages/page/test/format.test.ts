/** Numbers, times and command lines as the page shows them. */
import { execFileSync } from "node:child_process";
import { expect, test } from "vitest";
import {
  commandLine,
  counterLink,
  duration,
  integer,
  linkedCounter,
  redisCommand,
  withEndpoint,
} from "../src/format.ts";
import { trimmed, visibleText } from "../src/visible-text.ts";

test("integers of any size are grouped", () => {
  expect(["0", "999", "-1000", "9223372036854775807"].map((text) => integer(text).replaceAll("\u202f", " "))).toEqual([
    "0",
    "999",
    "-1 000",
    "9 223 372 036 854 775 807",
  ]);
});

test("durations have the largest unit of which there are two", () => {
  expect([-5, 1_000, 119_000, 120_000, 7_199_000, 7_200_000, 200_000_000].map(duration)).toEqual([
    "0 s",
    "1 s",
    "119 s",
    "2 min",
    "119 min",
    "2 h",
    "2 d",
  ]);
});

test("a name in a command line is one word for the shell, whatever it has", () => {
  expect(commandLine(["Q.RELEASE", "cart:17", "it's; rm -rf $HOME", ""])).toBe(
    `Q.RELEASE cart:17 'it'\\''s; rm -rf $HOME' ''`,
  );
});

function runInBash(line: string): string {
  // With a socket as its input, bash reads the settings of the user.
  return execFileSync("bash", ["-c", line], {
    encoding: "utf8",
    env: { LC_ALL: "C" },
    stdio: ["ignore", "pipe", "inherit"],
  });
}

test("names of others run nothing when their command line is pasted into a shell", () => {
  expect(commandLine(["Q.RELEASE", "a\u0003\nreboot\n"])).toBe("Q.RELEASE $'a\\003\\012reboot\\012'");
  for (const name of [
    "\u001b[201~\nid #",
    "it's \\ 100% $HOME `id` !! \u0003" + "7",
    "käse 🧀 \u0085\u2028\u202e\u200b",
    "'\\''",
  ]) {
    const line = commandLine(["printf", "%s", name]);
    expect(line).not.toMatch(/[\p{Cc}\p{Cf}\p{Zl}\p{Zp}]/u);
    expect(runInBash(line)).toBe(name);
  }
});

test("the link of a counter names its database, if that is not the first", () => {
  expect(counterLink(0, "a/b?c#d")).toBe("#/counter/a%2Fb%3Fc%23d");
  expect(counterLink(3, "ä")).toBe("#/counter/%C3%A4?database=3");
});

test("commands name the server and the user, but never the token", () => {
  const local = { host: "127.0.0.1", port: 7379, isTls: false, user: undefined };
  expect(redisCommand(local, 0, ["GET", "a b"])).toBe("redis-cli -p 7379 GET 'a b'");
  expect(redisCommand({ host: "10.0.0.5", port: 6379, isTls: true, user: "shop" }, 2, ["GET", "a"])).toBe(
    "redis-cli -h 10.0.0.5 -p 6379 --tls --user shop --askpass -n 2 GET a",
  );
  expect(withEndpoint("quipu status", "http://localhost:7380")).toBe("quipu status");
  expect(withEndpoint("quipu status", "https://[::1]:7380")).toBe("quipu status --endpoint 'https://[::1]:7380'");
});

test("characters that nobody sees are shown", () => {
  expect(visibleText("stock:\u202etrihs\n\u00ad\u200b")).toBe("stock:<U+202E>trihs<U+000A><U+00AD><U+200B>");
  expect(visibleText("stock:käse אבג 123 茶")).toBe("stock:käse אבג 123 茶");
});

test("joiners and selectors stay where they shape an emoji or a word, and only there", () => {
  const flag = "🏴\u{e0067}\u{e0062}\u{e0073}\u{e0063}\u{e0074}\u{e007f}";
  for (const name of ["👩🏽\u200d💻", "❤\ufe0f", "1\ufe0f\u20e3", flag, "می\u200cخواهم", "क्\u200dष", "葛\u{e0100}"]) {
    expect(visibleText(`a:${name}\u202e`)).toBe(`a:${name}<U+202E>`);
    expect(commandLine([name])).toBe(`'${name}'`);
  }
  expect(visibleText("a\u200db\ufe0fc\u200c\u{e0067}")).toBe("a<U+200D>b<U+FE0F>c<U+200C><U+E0067>");
  expect(visibleText("ی\u200c\u200c")).toBe("ی\u200c<U+200C>");
});

test("a pasted name loses the spaces and marks around it", () => {
  expect(trimmed("\u200e T 1\u00a0\u200b\n")).toBe("T 1");
});

test("an address names a counter, also if it was written by hand", () => {
  for (const name of ["50%off", "a/b?c#d", "käse"]) {
    expect(linkedCounter(counterLink(3, name))).toEqual({ database: 3, name });
  }
  expect(linkedCounter("#/counter/50%off")).toEqual({ database: 0, name: "50%off" });
  expect(linkedCounter("#/")).toBeUndefined();
});
