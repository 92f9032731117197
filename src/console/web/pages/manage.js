// The dialogs that grow, empty and delete a topic, and that delete a group.

import { ApiError, call, queryString, topicPath } from "../api.js";
import { openForm } from "../dialog.js";
import { h } from "../dom.js";
import { plural, printable } from "../format.js";
import { href } from "../route.js";
import { changeButton, field, input, name, notice } from "../widgets.js";
import { STATE_TOPIC, isMirrored } from "./mirror.js";

/**
 * The brokers and the mirror depend on their own topics, so these get no buttons. A copy must keep
 * the partitions and the records of its source.
 * @param {Topic} topic
 */
export const topicActions = (topic) =>
  !(topic.is_internal || topic.name === STATE_TOPIC) && [
    !isMirrored(topic) && [
      changeButton("Add partitions", () => openAddPartitions(topic)),
      changeButton("Empty topic", () => openEmpty(topic.name), emptyRefusal(topic)),
    ],
    changeButton("Delete topic", () => openDelete(topic.name)),
  ];

/** Brokers delete no records of a topic that is only compacted. @param {Topic} topic */
function emptyRefusal({ configs }) {
  const policy = configs.find((it) => it.name === "cleanup.policy")?.value;
  const title = "A topic can be emptied only if its cleanup.policy has delete";
  return policy?.trim() === "compact" ? { "aria-disabled": true, title } : {};
}

/** @param {Group} group */
export const deleteGroupButton = (group) =>
  changeButton("Delete group", () => openDeleteGroup(group));

/** Returns the field in which the user repeats a name. @param {string} subject */
export const confirmField = (subject) =>
  field("Confirm", input("confirm"), ["Type the name ", h("b", {}, name(subject)), "."]);

/**
 * Returns `subject` if the user has typed it as the page shows it, and throws otherwise.
 * @param {import("../dialog.js").Fields} fields @param {string} subject
 */
export function confirmed(fields, subject) {
  const shown = (/** @type {string} */ text) => printable(text).replace(/\s+/g, " ").trim();
  if (shown(fields("confirm")) === shown(subject)) return subject;
  throw new ApiError(409, `type ${shown(subject)} to confirm`);
}

/**
 * @param {string} title @param {string} subject @param {string} loss
 * @param {(request: {body: object}) => Promise<string>} destroy
 */
function openConfirmation(title, subject, loss, destroy) {
  openForm({
    title,
    verb: title,
    isDestructive: true,
    body: () => [notice("warn", `${loss} This cannot be undone.`), confirmField(subject)],
    action: async (fields) => destroy({ body: { confirm: confirmed(fields, subject) } }),
  });
}

/** @param {Topic} topic */
function openAddPartitions(topic) {
  const count = topic.partitions.length;
  const total = input("partitions", { type: "number", min: count + 1, required: true });
  openForm({
    title: "Add partitions",
    verb: "Add",
    body: () => [
      field("New total", total, `The topic has ${plural(count, "partition")}.`),
      notice(
        "warn",
        "Partitions cannot be removed. A key's new records may go to another partition, and be ",
        "read before its old ones.",
      ),
    ],
    async action(fields) {
      const body = { partitions: Number(fields("partitions")) };
      await call("POST", `${topicPath(topic.name)}/partitions`, { body });
      return `The topic ${topic.name} has ${plural(body.partitions, "partition")}`;
    },
  });
}

/** @param {string} topic */
function openEmpty(topic) {
  const loss = "All records are deleted. The topic keeps its partitions, configs and end offsets.";
  openConfirmation("Empty topic", topic, loss, async (request) => {
    await call("POST", `${topicPath(topic)}/empty`, request);
    return `Emptied the topic ${topic}`;
  });
}

/** @param {string} topic */
function openDelete(topic) {
  const loss = "The topic is deleted with all its records, and the offsets of groups in it.";
  openConfirmation("Delete topic", topic, loss, async (request) => {
    await call("DELETE", topicPath(topic), request);
    location.hash = href("topics");
    return `Deleted the topic ${topic}`;
  });
}

/** @param {Group} group */
function openDeleteGroup(group) {
  const obstacle = group.members.length > 0 ? "Stop the group's consumers first. " : "";
  const loss = `${obstacle}The group is deleted with its committed offsets.`;
  openConfirmation("Delete group", group.name, loss, async (request) => {
    await call("DELETE", `group${queryString({ name: group.name })}`, request);
    location.hash = href("groups");
    return `Deleted the group ${printable(group.name)}`;
  });
}
