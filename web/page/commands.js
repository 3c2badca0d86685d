// The command lines that the page offers to copy.

/** Names come from strangers, and shells quote differently. So a name that any shell could misread is left out. */
function shellWord(name, placeholder) {
  if (!/^[\w.][\w./ ()-]*$/.test(name)) return placeholder;
  return /[ ()]/.test(name) ? `"${name}"` : name;
}

/** `solvent verify` for a check's inputs, with these options in place of its replay's. */
export function commandWith({ model, base, genesis, allow, accept }, options) {
  const words = ["solvent", "verify", shellWord(model.name, "DIR")];
  if (genesis) words.push("--genesis", genesis);
  for (const name of allow) words.push("--allow", shellWord(name, "NAME"));
  for (const name of accept) words.push("--accept", shellWord(name, "NAME"));
  for (const word of options) words.push(words.at(-1) === "--base" ? shellWord(base?.name ?? word, "BASE") : word);
  return words.join(" ");
}

export function sameCommand(inputs) {
  const replay = inputs.replay ? ["--replay", inputs.replay] : [];
  return commandWith(inputs, inputs.base ? [...replay, "--base", "BASE"] : replay);
}
