/** Parses the secrets that sign warnings, in the format of Standard Webhooks: `whsec_` and 24 to 64 bytes in Base64. */
const prefix = "whsec_";
const secretBytesMin = 24;
const secretBytesMax = 64;

/**
 * Parses one secret, or several separated by white space: while a secret is being replaced, receivers accept a
 * signature with either. Returns an error text if they are invalid.
 */
export function parseWebhookSecrets(text: string): readonly Uint8Array[] | string {
  const words = text.split(/\s+/).filter((word) => word !== "");
  if (words.length === 0) return "there is no secret";
  const secrets = words.map((word) => Buffer.from(word.startsWith(prefix) ? word.slice(prefix.length) : "", "base64"));
  const isValid = ({ length }: Uint8Array): boolean => length >= secretBytesMin && length <= secretBytesMax;
  if (secrets.every(isValid)) return secrets;
  return `a secret is ${prefix} and ${secretBytesMin} to ${secretBytesMax} random bytes in Base64: echo "${prefix}$(openssl rand -base64 32)"`;
}
