/**
 * The SDK of the packed `open()`: the application's own, so that the client and its errors are of the classes that the
 * application knows, or else the copy inside the package. Top-level await would break `require("quipudb")`, so the
 * exports are set later.
 */
import type * as Sdk from "quipudb-client";

export let connect: typeof Sdk.connect;
export let QuipuError: typeof Sdk.QuipuError;

/** The specifier is a variable, so esbuild leaves the import to Node.js. It is relative to the folder `bundle`. */
const load = (specifier: string): Promise<typeof Sdk> => import(specifier);

export async function loadSdk(): Promise<void> {
  ({ connect, QuipuError } = await load("quipudb-client").catch((error: NodeJS.ErrnoException) => {
    if (error.code !== "ERR_MODULE_NOT_FOUND") throw error;
    return load("../client/esm/index.js");
  }));
}
