/** Tests the validation of addresses in operators' requests, which matters because nodes connect to them. */
import { expect, test } from "vitest";
import { clusterRequestSchema } from "../src/admin/execute.ts";

const taken = (host: string): boolean =>
  clusterRequestSchema.safeParse({ type: "add", name: "n4", address: { host, port: 7381 } }).success;

test.each([
  "169.254.169.254",
  "0.0.0.0",
  "224.0.0.1",
  "255.255.255.255",
  "::",
  "fe80::1",
  "ff02::1",
  "0.255.0.1",
  "0:0::0",
  "FEBF::1",
  "0::ffff:a9fe:1",
  "::ffff:169.254.169.254",
])("%s is rejected as address of a node", (host) => expect(taken(host)).toBe(false));

test.each([
  "10.0.0.4",
  "127.0.0.1",
  "n4.example.org",
  "fd00::4",
  "::1",
  "1.0.0.1",
  "223.255.0.1",
  "169.253.0.1",
  "fe8::1",
  "ff::1",
  "fec0::1",
])("%s is accepted as address of a node", (host) => expect(taken(host)).toBe(true));
