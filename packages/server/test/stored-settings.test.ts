/** Tests the settings that a cluster has after the start of a node, and the nodes that it refuses. */
import path from "node:path";
import { writeFileSync } from "node:fs";
import { testCertificates } from "@quipu/testkit/fixtures/certificates";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { expect, test } from "vitest";
import { loadConfiguration } from "../src/config/load.ts";
import {
  noSettings,
  type OwnSettings,
  ownSettingsOf,
  refusalOf,
  settingsAfterStart,
  type StoredSettings,
  storedSettingsSchema,
  warningsOf,
} from "../src/shared-settings/shared-values.ts";

const root = temporaryDirectory();
const [keyText, adminText] = ["k".repeat(64), "the-token-of-the-admin"];
const webhookText = `whsec_${Buffer.alloc(32, 7).toString("base64")}`;

function secretFile(name: string, text: string): string {
  writeFileSync(path.join(root, name), text, { mode: 0o600 });
  return path.join(root, name);
}

const secrets = {
  "admin-secret-file": secretFile("admin", adminText),
  "archive-key-file": secretFile("key", keyText),
  "webhook-secret-file": secretFile("webhook", webhookText),
};
const plain = {
  "allow-flush": true,
  "allowed-hosts": "app.example.com",
  "max-clients": 50,
  "client-memory-mebibytes": 64,
  "etcd-quota-mebibytes": 100,
  "etcd-history-seconds": 0,
};
const everything = { ...secrets, ...plain, archive: "s3://backups/shop", webhook: "https://shop.example.com/w?t=1" };

type Flags = Readonly<Record<string, unknown>>;

function own(flags: Flags): OwnSettings {
  const environment = { QUIPU_CLUSTER_SECRET: "a secret of more than sixteen bytes" };
  return ownSettingsOf(loadConfiguration({ flags: { data: "d", ...flags }, environment }));
}

/** As the next node reads them from the state. */
function after(
  stored: StoredSettings,
  flags: Flags,
  owner: string | null = "7",
  isInitialMember = false,
): StoredSettings {
  const next = settingsAfterStart(stored, { own: own(flags), owner, isInitialMember });
  return storedSettingsSchema.parse(JSON.parse(JSON.stringify(next)));
}

const full = after(noSettings, everything);
const warned = (stored: StoredSettings, flags: Flags): readonly string[] =>
  warningsOf(stored, own(flags)).map(({ name }) => name);

test("a node with the secrets alone takes over everything, and no secret is stored or sent", () => {
  expect(full.values).toMatchObject({ ...plain, "allowed-hosts": ["app.example.com"] });
  for (const flags of [secrets, everything]) {
    expect(settingsAfterStart(full, { own: own(flags), owner: "7", isInitialMember: false })).toBe(full);
    expect(refusalOf(full.values, own(flags))).toBeUndefined();
    expect(warned(full, flags)).toEqual([]);
  }
  const text = JSON.stringify([full, own(everything)]);
  for (const secret of [keyText, adminText, webhookText.slice(6)]) expect(text).not.toContain(secret);
});

test.each([
  ["admin-secret-file", "login", "another-token-of-an-admin"],
  ["archive-key-file", "archive", "x".repeat(64)],
  ["webhook-secret-file", "webhook", `whsec_${Buffer.alloc(32, 8).toString("base64")}`],
])("a node without the cluster's --%s is refused with that name", (flag, name, other) => {
  expect(refusalOf(full.values, own({ ...secrets, [flag]: undefined }))).toContain(`this node has no --${flag}`);
  const wrong = { ...everything, [flag]: secretFile(`other-${flag}`, other) };
  expect(refusalOf(full.values, own(wrong))).toMatch(new RegExp(`a different --${flag}.*--change-settings ${name}$`));
  const changed = after(full, { ...wrong, "change-settings": name });
  expect(refusalOf(changed.values, own(wrong))).toBeUndefined();
  expect(warned(changed, secrets)).toEqual([name]);
});

test("a node may demand more TLS than its cluster, but not less", async () => {
  const tls = (await testCertificates(path.join(root, "tls"), "n1")).directory("n1");
  const levels = [{}, { tls, "tls-optional": true }, { tls }, { tls, "require-client-certificates": true }];
  for (const [ofCluster, cluster] of levels.entries()) {
    for (const [ofNode, node] of levels.entries()) {
      const stored = after(noSettings, cluster);
      expect(refusalOf(stored.values, own(node))?.includes("needs --tls") ?? false).toBe(ofNode < ofCluster);
      expect(warned(stored, node)).toEqual(ofNode === ofCluster ? [] : ["tls"]);
    }
  }
});

test("other flags change nothing and cause a warning; --change-settings changes only what it names", () => {
  const flags = { ...secrets, archive: "relative", "max-clients": 60 };
  expect(after(full, flags)).toEqual(full);
  expect(warned(full, flags)).toEqual(["archive", "max-clients"]);
  const changed = after(full, { ...flags, "change-settings": "archive,allow-flush" });
  const archive = { ...full.values.archive, location: path.resolve("relative") };
  expect(changed.values).toEqual({ ...full.values, archive, "allow-flush": undefined });
  expect(changed.version).toBe(full.version + 1);
});

test("initial members add what the first of them lacked, until an operator has changed something", () => {
  const bootstrapped = after(after(noSettings, {}, "7", true), everything, "7", true);
  expect(bootstrapped.values).toEqual(full.values);
  const changed = after(bootstrapped, { ...secrets, "change-settings": "allow-flush" });
  expect(after(changed, everything, "7", true)).toEqual(changed);
});

test("a restored cluster keeps login and limits, but writes to no archive or webhook until it is told", () => {
  const login = { "admin-secret-file": secrets["admin-secret-file"] };
  expect(refusalOf(after(full, {}, "8").values, own({}))).toContain("no --admin-secret-file");
  const restored = after(full, login, "8");
  expect(restored.values).toEqual({ ...full.values, archive: undefined, webhook: undefined });
  expect(warned(after(restored, login, "8"), login)).toEqual(["archive", "webhook"]);
  const told = after(restored, { ...login, archive: "s3://b/new", "change-settings": "archive,webhook" }, "8");
  expect(warned(told, login)).toEqual([]);
  expect(after(full, everything, "8")).toMatchObject({ values: full.values, dropped: {} });
});

const original = "the original";
const successor = "a copy";

function afterSingle(stored: StoredSettings, flags: Flags, writer: string | undefined): StoredSettings {
  const next = settingsAfterStart(stored, { own: own(flags), owner: null, isInitialMember: false, writer });
  return storedSettingsSchema.parse(JSON.parse(JSON.stringify(next)));
}

test("a single server has its flags, but remembers login and archive until it is told to drop them", () => {
  const login = { "admin-secret-file": secrets["admin-secret-file"] };
  const single = afterSingle(noSettings, { ...login, ...plain, archive: "/backups" }, original);
  expect(refusalOf(afterSingle(single, {}, original).values, own({}))).toContain("no --admin-secret-file");
  const bare = afterSingle(single, login, original);
  expect(bare.values).toEqual({ login: single.values.login, archive: { location: "/backups" } });
  expect(warningsOf(bare, own(login))).toEqual([]);
  expect(afterSingle(bare, { ...login, archive: "/other" }, original).values.archive).toEqual({ location: "/other" });
  expect(afterSingle(bare, { "change-settings": "login,archive" }, original)).toEqual({ ...noSettings, version: 3 });
});

test("a single server needs the key of the archive that it remembers", () => {
  const key = { "archive-key-file": secrets["archive-key-file"] };
  const { values } = afterSingle(afterSingle(noSettings, { ...key, archive: "/backups" }, original), {}, original);
  expect(refusalOf(values, own({}))).toContain("no --archive-key-file");
  expect(refusalOf(values, own(key))).toBeUndefined();
});

test("the archive of a single server is not that of its copies", () => {
  const stored = afterSingle(noSettings, { archive: "/backups" }, original);
  // Version 1.0 has left no sign that tells its directory from a copy.
  expect(afterSingle({ ...stored, archivedBy: undefined }, {}, original).values.archive).toBeUndefined();
  for (const copy of [successor, undefined]) {
    expect(warningsOf(afterSingle(stored, {}, copy), own({}))).toMatchObject([
      { text: expect.stringContaining("archive used to be /backups") },
    ]);
  }
  const archivingAgain = afterSingle(stored, { archive: "/backups" }, successor);
  expect(afterSingle(archivingAgain, {}, successor).values.archive).toBeDefined();
});

test("flags that make no sense are refused before the start", () => {
  expect(() => own({ "change-settings": "bind" })).toThrow('"bind" is not a cluster-wide setting');
  expect(() => own({ ...secrets, "change-settings": "archive" })).toThrow("requires --archive");
  expect(() => own({ ...secrets, "change-settings": "webhook" })).toThrow("requires --webhook");
});
