/** The path of the `quipu` command, for processes that start others. */
import { fileURLToPath } from "node:url";

/** The same relative path works from `src`, `dist` and `bundle`. */
export const quipuCommand: string = fileURLToPath(new URL("../bin/quipu", import.meta.url));
