/** A node's file of admin tokens and its cluster's settings disagree. The replicated entry is a variable here. */
import { mkdtempSync, writeFileSync } from "node:fs";
import path from "node:path";
import { setImmediate } from "node:timers/promises";
import { SystemEntry } from "@quipu/cluster";
import { QuipuError } from "@quipu/core";
import { silentLog } from "@quipu/platform/process/log";
import { fingerprintOf } from "@quipu/platform/secrets/secret-watch";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { TimerClock } from "@quipu/testkit/fixtures/timer-clock";
import { expect, onTestFinished, test, vi } from "vitest";
import { loadConfiguration } from "../src/config/load.ts";
import type { NodeRuntime } from "../src/runtime/node-runtime.ts";
import { SettingsController } from "../src/shared-settings/settings-controller.ts";
import { noSettings, type StoredSettings } from "../src/shared-settings/shared-values.ts";
import { hashOf } from "../src/users/users.ts";

const root = temporaryDirectory();
const [old, next] = ["the-old-token-of-the-admin", "the-new-token-of-the-admin"];
const hashesOf = (...tokens: readonly string[]): readonly string[] => tokens.map(hashOf).toSorted();

/** Returns a node whose file has `tokens`, in a cluster that accepts the old token and the new one. */
function nodeWith(...tokens: readonly string[]) {
  const stored: StoredSettings = { ...noSettings, version: 1, owner: "7", values: { login: hashesOf(old, next) } };
  const cluster = { stored, shard: "running" as "running" | "stopped" | "leaderless" };
  onTestFinished(() => void vi.restoreAllMocks());
  vi.spyOn(SystemEntry.prototype, "knownTo").mockImplementation(() => cluster.stored);
  vi.spyOn(SystemEntry.prototype, "change").mockImplementation((_, change) =>
    cluster.shard === "running"
      ? Promise.resolve((cluster.stored = change(cluster.stored) as StoredSettings))
      : Promise.reject(new QuipuError("OVERLOADED", "no quorum")),
  );
  const status = () => ({ cluster: { id: "7" }, stoppedReplicas: cluster.shard === "stopped" ? [{ shard: 0 }] : [] });
  const runtime = { status, handler: { machine: {} } } as unknown as NodeRuntime;

  const file = path.join(mkdtempSync(path.join(root, "node-")), "admin-secret");
  const write = (lines: readonly string[]): void => writeFileSync(file, `${lines.join("\n")}\n`, { mode: 0o600 });
  write(tokens);
  const flags = { data: root, "admin-secret-file": file, "cluster-secret-file": file, advertise: "127.0.0.1" };
  const configuration = loadConfiguration({ flags, environment: {} });
  const [clock, warn] = [new TimerClock(), vi.fn<typeof silentLog.warn>()];
  const settings = new SettingsController(configuration, clock, { ...silentLog, warn });
  onTestFinished(() => settings.close());
  const edit = async (...lines: readonly string[]): Promise<void> => {
    write(lines);
    await configuration.adminSecrets?.findChange()?.accept();
  };
  const passTwice = async (): Promise<void> => {
    for (let pass = 0; pass < 2; pass++) {
      clock.runOut(200);
      await setImmediate();
    }
  };
  return { cluster, settings, warn, edit, passTwice, settle: () => settings.settle(runtime) };
}

test("a token that was deleted while the node was stopped is in its status and its log", async () => {
  const { cluster, settings, settle, warn } = nodeWith(next);
  await settle();
  const both = [old, next].map(fingerprintOf).toSorted().join(" ");
  expect(settings.secrets?.["admin-secret"]).toBe(`${both} (accepted but not in the file: ${fingerprintOf(old)})`);
  const advice = expect.stringContaining("To revoke it, restart this node with --change-settings login");
  expect(warn.mock.calls).toEqual([[{ setting: "login", fingerprints: fingerprintOf(old) }, advice]]);
  expect(JSON.stringify(settings.status), "every user may read it").not.toContain(fingerprintOf(old));

  settings.own = { ...settings.own, changes: ["login"] };
  settings.close();
  await settle();
  expect(cluster.stored.values.login, "the advice works").toEqual(hashesOf(next));
});

test.each(["stopped", "leaderless"] as const)(
  "a token that is dropped while shard 0 is %s is rejected here at once, and by the cluster later",
  async (shard) => {
    const { cluster, settings, settle, edit, passTwice } = nodeWith(old, next);
    cluster.shard = shard;
    await settle();
    let applied: unknown;
    settings.onChange(() => (applied = settings.adminHashes));
    await edit(next);
    await passTwice();
    const whileAway = [applied, settings.secrets?.["admin-secret"]];
    cluster.shard = "running";
    await passTwice();
    expect([cluster.stored.values.login, settings.secrets?.["admin-secret"]]).toEqual([
      hashesOf(next),
      fingerprintOf(next),
    ]);
    expect(whileAway).toEqual([hashesOf(next), `${fingerprintOf(next)} (not stored yet)`]);
  },
);

test("a node shows no fingerprints before it knows the settings, but follows its file", async () => {
  const { settings, edit } = nodeWith(old, next);
  await edit(next);
  expect([settings.secrets, settings.adminHashes]).toEqual([undefined, hashesOf(next)]);
});
