/** The settings file and secrets, as people save them. */
import { writeFileSync } from "node:fs";
import path from "node:path";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { expect, test } from "vitest";
import { respAddressOf } from "../src/admin/endpoint.ts";
import { readKey } from "../src/backup/location.ts";
import { loadConfiguration } from "../src/config/load.ts";
import { readConfigurationFile } from "../src/config/settings-file.ts";

const root = temporaryDirectory();
const token = "0123456789abcdef0123456789abcdef";

function fileWith(name: string, content: string | Buffer): string {
  writeFileSync(path.join(root, name), content, { mode: 0o600 });
  return path.join(root, name);
}

async function load(content: string | Buffer) {
  const file = await readConfigurationFile(fileWith("quipu.yaml", content));
  return loadConfiguration({ flags: {}, environment: {}, file });
}

const loadWith = (flags: object, environment = {}) =>
  loadConfiguration({ flags: { data: "d", ...flags }, environment });

test.each(["\n", "\r\n", "\r"])("a settings file may have a byte order mark, and the line end %j", async (end) => {
  const lines = ["\uFEFFdata: 007", "", "resp-port: 8000 # comment", "allow-flush: True", "request-steps: 2e+06", ""];
  const expected = { data: "007", respPort: 8000, allowFlush: true, requestSteps: 2_000_000 };
  expect(await load(lines.join(end))).toMatchObject(expected);
});

test.each([
  ["resp-port:", /resp-port in .*, line 2 is empty/],
  ['http-port: ""', /line 2 is empty/],
  ['peer-port: " "', /line 2: " " is not valid: expected an integer from 0 to 65535/],
  ["resp-port: abc", /line 2: "abc" is not valid: expected an integer/],
  ["resp-port: true", /line 2: true is not valid/],
  ["resp-port: []", /line 2: \[\] is not valid/],
  ["etcd-history-seconds:", /line 2 is empty/],
  ["archive: null", /line 2 is empty/],
  ["max-clients: 10.000", /line 2: "10.000" .*without a separator of thousands/],
  ["checkpoint-seconds: 1,200", /line 2: "1,200" .*separator/],
  ["allow-flush: yes", /line 2: "yes" is not valid: expected true or false/],
  ["data: e", /line 2: Map keys must be unique/],
  ["allowed-hosts: *.example.com", /line 2: put a value that begins with \* in quotes/],
  ["archive: caf\xE9", /line 2: not UTF-8/],
  ["datastore-password: hunter2: x", /^(?!.*hunter2).*line 2/s],
  ["admin-secret: [hunter2]", /^(?!.*hunter2).*line 2/s],
])("%s is refused with its line", async (line, reason) => {
  await expect(load(Buffer.from(`data: d\n${line}\n`, "latin1"))).rejects.toThrow(reason);
});

test("an empty variable is not port 0", () => {
  expect(() => loadWith({}, { QUIPU_RESP_PORT: "" })).toThrow("QUIPU_RESP_PORT is empty");
});

test.each([`${token}\n`, `\uFEFF${token}\r\n\r\n`, ` ${token} `, `an-old-token-of-the-admin\n${token}\n`])(
  "the server and the commands read the same token from %j",
  async (text) => {
    expect(loadWith({}, { QUIPU_ADMIN_SECRET: text }).adminSecrets?.values.at(-1)).toBe(token);
    expect(await respAddressOf("quipu://host", { QUIPU_TOKEN: text })).toBe(`quipu://:${token}@host`);
  },
);

test("an empty QUIPU_TOKEN is none, and one that cannot be sent is named", async () => {
  expect(await respAddressOf("quipu://host", { QUIPU_TOKEN: "\n" })).toBe("quipu://host");
  await expect(respAddressOf("quipu://host", { QUIPU_TOKEN: `“${token}”` })).rejects.toThrow(/^QUIPU_TOKEN has/);
});

test("a password loses its byte order mark, keeps its spaces, and must be UTF-8", () => {
  const passwordsIn = (content: string | Buffer) =>
    loadWith({ datastore: "etcd://quipu@localhost", "datastore-password-file": fileWith("password", content) }).service
      ?.login?.passwords.values;
  expect(passwordsIn("\uFEFF café \r\n")).toEqual([" café "]);
  expect(() => passwordsIn(Buffer.from("café", "latin1"))).toThrow(/password, line 1: not UTF-8/);
});

test("random bytes give the cluster secret and the key that version 1.0 read from them", () => {
  const file = fileWith("random", Buffer.from(`\xFF${token}\r\xC3\r\n`, "latin1"));
  const expected = `\uFFFD${token}\r\uFFFD`;
  expect(loadWith({ "cluster-secret-file": file }).cluster?.secrets?.values).toEqual([expected]);
  expect(readKey(file)).toEqual(Buffer.from(expected));
});
