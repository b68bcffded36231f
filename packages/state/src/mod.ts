/** The replicated state machine: exact counters, bounds, expiry, exactly-once. Pure. */
export { fingerprintOf, firstKeyOf, scopeOf } from "./apply/apply-once.ts";
export { keysForStep, namedKeys } from "./apply/retention.ts";
export type { EntryCursor } from "@quipu/tables/common/store-entry";
export type { FrozenChanges } from "./machine/checkpoint.ts";
export { readCommand, writeCommand } from "./record/codec.ts";
export { type ExpiryChange, lsnCodec, systemDatabase } from "@quipu/tables/common/codec-fields";
export { digestOf } from "@quipu/tables/common/hash";
export { outcomeCodec, readOutcome, writeOutcome } from "@quipu/tables/common/codec-outcome";
export {
  type Command,
  atomicityAlone,
  costOf,
  costOfKeys,
  type OnceCommand,
  isSlotChange,
  type SlotChange,
  operationsOf,
  type SessionCommand,
  type TransactionCommand,
  lookupCountOf,
  namesHold,
} from "./record/command.ts";
export type { Moment } from "@quipu/tables/state";
export { featureLevelMax, featureLevelMin, version2Level } from "@quipu/tables/common/feature-level";
export { globMatches, literalStart } from "./common/glob.ts";
export {
  clientDatabaseOf,
  clientKeyOf,
  fieldName,
  fieldNameBytes,
  fieldOf,
  firstFieldDatabase,
  writeFieldKey,
} from "@quipu/tables/common/field-name";
export { bytesOf, itemsOf, numberOf } from "./common/outcome-parts.ts";
export type { CommandPlan, ReplyPlan } from "@quipu/tables/common/reply-plan";
export {
  isCheckedByKind,
  isWholeOrNothing,
  refusalOf,
  refusalOfRename,
  replyOf,
  type Shares,
} from "./transactions/reply-plan.ts";
export { decodeMoved } from "./access/moved-collection.ts";
export { collectionValue } from "@quipu/tables/common/counter-entry";
export { type KeyName, keyText, type Position } from "@quipu/tables/common/keys";
export {
  bookLimits,
  clocksAgreeMsMax,
  defaultLimits,
  grantLimits,
  type MachineLimits,
  requestStepsRange,
} from "@quipu/tables/common/limits";
export {
  commandHasOutcome,
  commandWaits,
  commandWasRun,
  CounterMachine,
  type MachineOptions,
} from "./machine/machine.ts";
export { HashMismatch } from "./machine/replay-check.ts";
export type { MachineStatistics } from "./machine/machine-view.ts";
export type { CounterFailpoint } from "@quipu/tables/common/failpoint";
export type { DatabaseStatistics } from "@quipu/tables/counters/counter-sizes";
export { isStep } from "./record/step-commands.ts";
export {
  readOperation,
  type DatabaseOperation,
  eachKey,
  isOnCustomer,
  isOnDatabase,
  isRead,
  type Operation,
  operationCodec,
  type ReadOperation,
  type WriteOperation,
  writeOperation,
} from "./operations/operations.ts";
export { type Erase, firstEraseStep, isPastChecks } from "./operations/erase.ts";
export { pairsByKey } from "./operations/strings.ts";
export { refusalOfBucket } from "./operations/buckets.ts";
export { outcomeBytes, type OutcomeValue, RunOutcome, refusedAt } from "@quipu/tables/common/outcome";
export { commandOf, commandsOf, eachKeyIn, featureLevelOf, type KeySource, RecordBuilder } from "./record/record.ts";
export {
  type EndHash,
  type LoggedHash,
  readRecordId,
  recordVersionError,
  type RecordId,
  type RecordOrigin,
  withEndHash,
  withoutCommands,
  withVoided,
  withShortages,
} from "@quipu/tables/common/record-header";
export { ApplyFailure, commandIdText } from "./apply/apply-failure.ts";
export { hasSplit, mergeIn, readableCommandsOf, readBehindCut } from "./machine/cut.ts";
export { type Breach, BreachSearch, firstBreaches } from "./searches/breach-search.ts";
export { LeastLeftSearch, type LeftOfCounter } from "./searches/least-left.ts";
export { OldestHoldsSearch, type OldHold } from "./searches/oldest-holds.ts";
export type { OnlyUpCounter } from "./searches/only-up-search.ts";
export { jumpOverLostChanges, type Jumps, recoveryWriter } from "./restore/lost-changes.ts";
export {
  counterName,
  type GivenNumbers,
  type LaterRules,
  noLaterRules,
  onlyUpCounters,
  skipAhead,
  type Skipped,
  withRulesOf,
} from "./restore/only-up.ts";
export { needsFloors, onlyUpPrefixes, problemOfFloors, problemOfSkip, type Skip } from "./restore/skip.ts";
export { RestoreWriter } from "./restore/restore-writer.ts";
export { PeriodSearch } from "./searches/period-search.ts";
export { WindowSearch } from "./searches/window-search.ts";
export { decodeWindow, type Window, WindowTimes, type ZoneOffset } from "@quipu/tables/rules/window";
export { isCustomerName, prefixOfCustomer } from "@quipu/tables/common/customer-name";
export { decodePeriod, type Period, windowOfPeriod } from "@quipu/tables/rules/period";
export { offsetsOf, type ZoneRules, zoneRulesOf } from "@quipu/tables/rules/zone-rules";
export {
  firstMondayMs,
  formatDuration,
  localAnchorOf,
  namedLengths,
  parseDuration,
  parseRate,
  parseWindowWords,
  rateText,
  windowMeant,
  type WindowWords,
  withLaterOffsets,
  type Zones,
} from "@quipu/tables/rules/words";
export { isWarningLevel, type WarningLevel } from "@quipu/tables/rules/warning-level";
export { isRate, type Rate } from "@quipu/tables/rules/rate";
export { conflictOf, RuleSet } from "@quipu/tables/rules/rule-set";
export {
  encodeRules,
  decodeRules,
  retentionMsMax,
  type Rule,
  type RuleList,
  type RuleProperties,
  rulesMax,
} from "@quipu/tables/rules/rule";
export { idOfPart, sharesOfHold } from "@quipu/tables/holds/hold";
export { holdFingerprint } from "./holds/open-hold.ts";
export { type CommandId, commandIdCodec, type Resumed } from "@quipu/tables/common/resumed";
export { slotSetCodec, type SplitCommand } from "@quipu/tables/common/split-command";
export { scriptBytesMax, scriptName } from "@quipu/tables/scripts/script-store";
export { scanCursor, scanCursorEnd, slotOfCursor } from "@quipu/tables/storage/slot-lists";
export { decodeStepAnswer, type IndexedOutcome, type StepAnswer } from "@quipu/tables/transactions/answers";
export {
  type BranchWork,
  type Condition,
  type FinishCommand,
  type PrepareCommand,
  type TransactionStep,
  type Watch,
  restoredAttempt,
} from "./record/step-commands.ts";
export type { CommitProtocol, TransactionId, TransactionOnce } from "@quipu/tables/common/transaction-id";
export { isEscrowOperation, mayBeInEscrow } from "./transactions/needs.ts";
export type { TransactionInProgress } from "./transactions/view.ts";
export { ChangeSearch, type FoundChange } from "./watch/change-search.ts";
export {
  type ChangedBy,
  channelDatabases,
  type KeyWatcher,
  lastOperations,
  type WatchedChange,
  type WatchedRecord,
  type WatchedValue,
  type WatchedMessage,
} from "./watch/key-watch.ts";
export { warnedName, type WarnedName, type Warning } from "@quipu/tables/warnings/warning-store";
export { type ChangeCause, type KeyChange, KeyHistory, ofGap } from "./history/key-history.ts";
export {
  ownerPrefix,
  ownerOf,
  isWithinShare,
  ownedId,
  OwnerUsage,
  resourceBits,
  type StateResource,
  stateResources,
} from "@quipu/tables/common/owners";
export { HoldSearch } from "./searches/hold-search.ts";
export { type CountedUser, type Usage, UsageSearch } from "./searches/usage-search.ts";
export { exhaustedOfSender, senderOf } from "./record/record-users.ts";
export { shortageBits, shortageMs } from "@quipu/tables/common/shortage";
export { noChanges, type ScriptOperation, spansSlots } from "./operations/scripts.ts";
export { type ImagedKey, type ScriptRun, ScriptSandbox } from "./scripts/sandbox.ts";
export type { MergeStep } from "@quipu/tables/common/merge-command";
export type { MergeExport } from "./merge/merge-export.ts";
export { isEmptyRule, type KeyRuleChange } from "@quipu/tables/rules/key-rule";
export { collectionTexts, fieldsText } from "./common/fields-text.ts";
export { isTimeInDoubt } from "./access/time-in-doubt.ts";
export type { Lookups } from "@quipu/tables/retained/lookups";
export { allWindows } from "./access/window-history.ts";
export { planDatabaseOf } from "@quipu/tables/common/field-name";
export { type Attribute, planHoldOf } from "@quipu/tables/holds/pass";
export {
  type Limit,
  limitSuffixes,
  type PlanBook,
  planLimits,
  planNamePattern,
  planNumber,
  type PlanTerms,
  sharedTag,
} from "@quipu/tables/rules/plans";
export { isDecision } from "./operations/plans.ts";
export { needsShared } from "./plans/head.ts";
export type { Admit, Demand, Report } from "./plans/request.ts";
export {
  decideShared,
  recoverShared,
  sharedNameOf,
  type SharedSteps,
  type SharingNode,
  verdictOf,
} from "./plans/shared-steps.ts";
export { type CheckedPlans, checkPlans } from "./book/check-plans.ts";
export {
  bookAt,
  compilePlans,
  groupedByPlans,
  withImportedPlans,
  withoutPlans,
  withPlans,
} from "./book/compile-plans.ts";
export { hasPlans, type Head, headsOf, keepingPlans, refuseHarmToPlans } from "./book/owned-rules.ts";
export { type Census, type CensusRequest, CustomerSearch, type LoweredLimit } from "./searches/customer-search.ts";
export { compareFirst, joinListedHolds } from "./holds/listed-holds.ts";
export { isValidEntry } from "./dump/check-entry.ts";
export { retentionsOf, ruleHistoryCodec } from "@quipu/tables/rules/rule-history";
export {
  exportedMark,
  type SharedEntry,
  sharedEntryCodec,
  type SlotEntry,
  slotEntryCodec,
  type SlotEntryOf,
  slotOfEntry,
} from "./dump/entries.ts";
export { exportedContent, exportedHolds, isInOneSlot } from "./export/exported-holds.ts";
export { ClusterExport } from "./export/cluster-export.ts";
export type { ExportedEntry, ShardExport } from "./export/shard-export.ts";
export { importedEntriesMax } from "./operations/imports.ts";
