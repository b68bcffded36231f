/** Finds the name under which the archive stores a counter, or a field of a hash. */
import { QuipuError } from "@quipu/core";
import { defaultLimits, fieldName, fieldNameBytes, type KeyName } from "@quipu/state";

export interface AskedName extends KeyName {
  /** The field of a hash. Undefined if the key is a counter or a string. */
  readonly field?: Uint8Array | undefined;
}

export function archivedName({ database, key, field }: AskedName): KeyName {
  if (field === undefined) return { database, key };
  const longest = defaultLimits.keyBytesMax - fieldNameBytes;
  if (key.length + field.length <= longest) return fieldName(database, key, field);
  throw new QuipuError("KEY_TOO_LARGE", `the key and the field are together longer than ${longest} bytes`);
}

/** Returns the error for a hash without a field, or for a field of a key that is not a hash. */
export function wrongName({ key, field }: AskedName): QuipuError {
  const shown = Buffer.from(key).toString();
  const text =
    field === undefined
      ? `${shown} is a hash, and each of its fields has a history: name one (quipu history --field NAME, Q.WHY key FIELD name, ?field=name)`
      : `${shown} is no hash, so it has no fields: ask for the history of the key alone`;
  return new QuipuError("WRONG_TYPE", text);
}
