/** What a node may expose to other machines, by its settings and its cluster's feature level. */
import path from "node:path";
import { createFirstNode } from "@quipu/connectors/local-cluster/local-cluster";
import { silentLog } from "@quipu/platform/process/log";
import { testCertificates } from "@quipu/testkit/fixtures/certificates";
import { openNodeIn } from "@quipu/testkit/fixtures/opened-node";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { expect, test } from "vitest";
import { Exposure } from "../src/config/exposure.ts";
import { loadConfiguration } from "../src/config/load.ts";

const root = temporaryDirectory();
const tls = (await testCertificates(path.join(root, "certificates"), "n1")).directory("n1");
const secret = { "cluster-secret": "c".repeat(32) };
const datastore = "postgres://quipu@db.example.com/shop";

function exposureOf(flags: object): Exposure {
  const all = { data: "d", "admin-secret": "a".repeat(32), ...flags };
  return new Exposure(loadConfiguration({ flags: all, environment: {} }), silentLog);
}

test.each([
  [{ bind: "0.0.0.0" }, /clients on 0.0.0.0 without TLS.*set --tls DIR/],
  [{ bind: "10.0.0.1", tls, "tls-optional": true }, /remove --tls-optional/],
  [{ ...secret, bind: "::", "peer-tls": tls }, /accepts clients on :: without TLS/],
  [{ ...secret, join: "10.0.0.2:7381" }, /other nodes on 0.0.0.0 without TLS/],
  [{ ...secret, advertise: "n1.example.com" }, /other nodes/],
  [{ ...secret, "peer-bind": "0.0.0.0" }, /--peer-bind 127.0.0.1/],
  [{ ...secret, name: "n1", "cluster-peers": "n1=10.0.0.1:7381,n2=10.0.0.2:7381" }, /other nodes/],
  [{ datastore }, /set --tls DIR .* and set --cluster-secret-file/],
  [{ datastore, tls }, /^the node has no cluster secret of its own/],
  [{ datastore: "etcd://127.0.0.1,10.0.0.7", tls }, /no cluster secret/],
  [{ datastore: "postgres://quipu@localhost/shop", tls, bind: "0.0.0.0" }, /no cluster secret/],
  [{ ...secret, tls, datastore: "etcd://10.0.0.7" }, /data in etcd. Either set --datastore-tls DIR, or/],
  [{ ...secret, tls, datastore: "zookeeper://q:pw@10.0.0.7" }, /Either set --datastore-tls DIR, or/],
  [
    { ...secret, tls, datastore: "zookeeper://10.0.0.7", "datastore-tls": tls },
    /Either add a user and a password with all nodes stopped/,
  ],
])("case %# needs --insecure, except in an unfinished upgrade", (flags, reason) => {
  for (const level of [undefined, 3]) expect(() => exposureOf(flags).admit(level)).toThrow(reason);
  const old = exposureOf(flags);
  expect(old.admit(2)).toBeUndefined();
  expect(old.risk).toMatch(reason);
  expect(() => old.admit(3), "as in the promotion of a standby").not.toThrow();
  const chosen = exposureOf({ ...flags, insecure: true });
  expect([chosen.admit(3), chosen.risk]).toEqual([undefined, undefined]);
});

test.each([
  {},
  { bind: "0.0.0.0", tls },
  { ...secret, datastore, bind: "0.0.0.0", tls },
  { ...secret, join: "10.0.0.2:7381", "peer-tls": tls },
  { datastore, "peer-bind": "127.0.0.1" },
  { ...secret, tls, datastore: "etcd://10.0.0.7", "datastore-tls": tls },
  { ...secret, tls, datastore: "zookeeper://q:pw@10.0.0.7", "datastore-tls": tls },
])("case %# is protected", (flags) => {
  const exposure = exposureOf(flags);
  expect([exposure.admit(undefined), exposure.risk]).toEqual([undefined, undefined]);
});

test.each([
  secret,
  { ...secret, join: "localhost:7391" },
  { datastore: "postgres://quipu@localhost/shop" },
  { datastore: "postgres://quipu@%2Frun%2Fpostgresql/shop" },
  { datastore: "zookeeper://[::1]:2181" },
])("a trial with %j listens for peers on loopback, but an old cluster stays where it is", (flags) => {
  const trial = exposureOf(flags);
  expect([trial.admit(undefined), trial.risk]).toEqual(["127.0.0.1", undefined]);
  expect(exposureOf(flags).admit(2)).toBeUndefined();
  expect(() => exposureOf(flags).admit(3, [{ host: "10.0.0.2", port: 7381 }]), "it is no trial").toThrow("without TLS");
});

test("a datastore that loses data is refused even with --insecure, except in an unfinished upgrade", () => {
  const lossy = (): Exposure =>
    Object.assign(exposureOf({ datastore: "zookeeper://localhost", insecure: true }), { datastoreRisk: "it is lossy" });
  for (const level of [undefined, 3]) expect(() => lossy().admit(level)).toThrow("it is lossy");
  const old = lossy();
  expect([old.admit(2), old.risk]).toEqual([undefined, "it is lossy"]);
});

test("a directory whose first start was cut short does not count as one in an unfinished upgrade", async () => {
  const directory = path.join(root, "cut short");
  await createFirstNode(directory);
  await expect(openNodeIn(directory, { bind: "0.0.0.0" })).rejects.toMatchObject({ code: "PUBLIC_BIND_REFUSED" });
});

test("a new server that is exposed does not start", async () => {
  await expect(openNodeIn(path.join(root, "new"), { bind: "0.0.0.0" })).rejects.toMatchObject({
    code: "PUBLIC_BIND_REFUSED",
  });
});
