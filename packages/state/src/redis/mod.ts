/** The Redis commands on data: words to operation, and outcome to reply. */
export * from "./arguments.ts";
export * from "./limits.ts";
export * from "./reply-format.ts";
export * from "./rows.ts";
export * from "./table.ts";
export { refuseTooManyFields, repeatedKeyBytes } from "./hashes.ts";
export { isNotificationChannel } from "./channels.ts";
export { lockNameAt, tokenAt } from "./locks.ts";
export { memorySubcommands, objectSubcommands } from "./objects.ts";
export { planScan } from "./keys.ts";
export { rangeFrom, rangeSyntax, windowScanCountDefault } from "./windows.ts";
