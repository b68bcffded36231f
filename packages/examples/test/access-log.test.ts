/** The parser for access logs, the generator, and the independent count. */
import { SeededRandom } from "@quipu/core";
import { expect, test } from "vitest";
import { formatAccessLogLine, generateHits } from "../src/access-log/generator.ts";
import { parseAccessLogLine } from "../src/access-log/parser.ts";
import { Tally } from "../src/access-log/tally.ts";

const time = "[17/May/2015:10:05:03 +0000]";

test.each([
  ["combined", `83.149.9.216 - - ${time} "GET /a?b=c HTTP/1.1" 200 203023 "http://x/" "Mozilla/5.0 (X; Y)"`, "/a?b=c"],
  ["common", `83.149.9.216 - - ${time} "GET /a HTTP/1.0" 200 -`, "/a"],
  ["with a user", `83.149.9.216 - frank ${time} "GET /a HTTP/1.0" 200 5`, "/a"],
  ["a user name with a space", `83.149.9.216 - frank miller ${time} "GET /a HTTP/1.0" 200 5`, "/a"],
  ["escaped quotes", `83.149.9.216 - - ${time} "GET /a\\"b HTTP/1.0" 200 5 "-" "\\"agent\\""`, '/a\\"b'],
  ["a request without protocol", `83.149.9.216 - - ${time} "GET /old" 200 5`, "/old"],
  ["no request at all", `83.149.9.216 - - ${time} "-" 200 0 "-" "-"`, "-"],
])("%s", (_name, line, expectedPath) => {
  expect(parseAccessLogLine(line)).toEqual({ client: "83.149.9.216", path: expectedPath, status: "200" });
});

test("IPv6 clients and host names", () => {
  expect(parseAccessLogLine(`2001:db8::1 - - ${time} "GET / HTTP/1.1" 404 0`)?.client).toBe("2001:db8::1");
  expect(parseAccessLogLine(`host.example - - ${time} "GET / HTTP/1.1" 404 0`)?.status).toBe("404");
});

test.each([
  ["empty", ""],
  ["words", "not an access log at all"],
  ["no request", `1.1.1.1 - - ${time} 200 5`],
  ["a truncated line", `1.1.1.1 - - ${time} "GET /a HTT`],
  ["a status that is not a number", `1.1.1.1 - - ${time} "GET /a HTTP/1.1" abc 5`],
  ["a line of a megabyte", `1.1.1.1 - - ${time} "GET /${"a".repeat(1_000_000)} HTTP/1.1" 200 5`],
])("refused: %s", (_name, line) => {
  expect(parseAccessLogLine(line)).toBeUndefined();
});

test("a malicious line is rejected quickly", () => {
  const started = performance.now();
  parseAccessLogLine(`a - ${"[".repeat(30_000)}${"] ".repeat(15_000)}`);
  parseAccessLogLine(`a - - ${time} "${"\\".repeat(60_000)}`);
  expect(performance.now() - started).toBeLessThan(2000);
});

test("generated hits are the same for the same seed, Zipf-distributed, and parse back", () => {
  const hits = (seed: number): string[] =>
    [...generateHits({ random: new SeededRandom(seed), hits: 20_000, paths: 1000, clients: 500 })].map(
      formatAccessLogLine,
    );
  const lines = hits(7);
  expect(hits(7)).toEqual(lines);
  expect(hits(8)).not.toEqual(lines);
  const tally = new Tally("t:");
  for (const line of lines) {
    const hit = parseAccessLogLine(line);
    expect(hit).toBeDefined();
    if (hit !== undefined) tally.add(hit);
  }
  const [first, second, third] = tally.top("path", 3).map(([, count]) => Number(count));
  // 1 : 1/2 : 1/3 of 20,000 / H(1000); the tolerance is ten standard deviations.
  expect(first).toBeGreaterThan(2300);
  expect(first).toBeLessThan(3050);
  expect((first ?? 0) / (second ?? 1)).toBeCloseTo(2, 0);
  expect((first ?? 0) / (third ?? 1)).toBeCloseTo(3, 0);
  expect(tally.top("status", 1)[0]?.[0]).toBe("200");
  const total = [...tally.counts.values()].reduce((sum, count) => sum + count, 0n);
  expect(total).toBe(60_000n);
});

test("every line of a log with the variety of a real one parses, and counts as awk counts", () => {
  const random = new SeededRandom(1);
  const oneOf = (...texts: readonly string[]): string => texts[random.below(texts.length)] as string;
  const tally = new Tally("");
  let icons = 0n;
  for (let number = 0; number < 2_000; number++) {
    const client = oneOf(`192.0.2.${random.below(256)}`, "2001:db8::7", "crawler-1.example.net");
    const path = oneOf(
      "/favicon.ico",
      `/${number}`,
      `/find?q=%22a+b%22&page[]=${number}`,
      `/caf\\xc3\\xa9/${number}#top`,
    );
    const request = `${oneOf("GET", "HEAD", "POST", "OPTIONS")} ${path} HTTP/1.${random.below(2)}`;
    const referer = oneOf("-", "https://example.com/?q=a%20b", "http://\\xe4\\xe5.example/");
    // The last one lacks its closing quote, as in a line that the server has cut.
    const agent = oneOf('"-"', '"Reader/2.1 (X11; [en]) \\"beta\\" 200 5"', '"Crawler/1.0 (+https://example.net/bot');
    const result = oneOf("200 3638", "206 65536", "304 -", "404 0");
    const line = `${client} - - ${time} "${request}" ${result} "${referer}" ${agent}`;
    const hit = parseAccessLogLine(line);
    const fields = line.split(" ");
    expect(hit, line).toEqual({ client: fields[0], path: fields[6], status: fields[8] });
    if (hit !== undefined) tally.add(hit);
    if (path === "/favicon.ico") icons++;
  }
  expect(tally.top("path", 1)).toEqual([["/favicon.ico", icons]]);
});
