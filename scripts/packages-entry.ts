/** The entry of the package `quipudb`: its exports, with an `open()` that first loads the SDK. */
import type { Client } from "quipudb-client";
import { open as openNode, type OpenOptions } from "quipudb";
import { loadSdk } from "./packages/chosen-sdk.ts";

export * from "quipudb";

export async function open(options: OpenOptions): Promise<Client> {
  await loadSdk();
  return openNode(options);
}
