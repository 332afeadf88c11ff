// Decides what a line of a log shows: its text without escape codes, its colours, and where a
// search matches. `Needle` in stack/engine_api/log_search.py finds the same text on the nodes.
//
// The library gives tokens and no HTML, so a container's output never becomes markup. It was the
// only one of five that also removed codes such as `\e(B`, `\e7` and the links of OSC 8.
//
// A "part" is {text, look}, where `look` has classes of the style sheet, such as "ansi-1 strong".

import { parse, tokenize } from "./vendor/ansi.js";

const ESCAPE = "\x1b";
const STRING_TYPES = new Set(["OSC", "DCS", "STRING"]); // their content may be any text, such as a title
const MAX_MARKS = 100; // in one line: each is an element of the page
const BEFORE_MATCH = 200; // characters that an excerpt shows before its match
const PLAIN = { colour: "", weight: "" };

export function partsOf(text) {
  const parts = [];
  let style = PLAIN;
  for (const code of parse(text)) {
    const shown = textOf(code);
    if (shown) parts.push({ text: shown, look: `${style.colour} ${style.weight}`.trim() });
    else if (code.type === "CSI" && code.command === "m") style = restyled(style, code);
  }
  return parts;
}

export function shownText(text) {
  return parse(text).map(textOf).join("");
}

// The form in which texts are compared, so that the case of letters does not count. Small letters
// alone would not do: a sigma has two, and "ß" stands for "SS".
export function folded(text) {
  return text.toLowerCase().toUpperCase();
}

// Returns at most `maxLength` characters of a line, with the first match of `wanted` among them:
// {parts, length, isCutBefore, isCutAfter}. `length` is that of the whole line, and a part has `isMatch`.
export function excerptOf(text, wanted, maxLength) {
  const parts = partsOf(text);
  const shown = parts.map((part) => part.text).join("");
  const matches = matchesIn(shown, wanted);
  const isMatchFar = matches.length > 0 && matches[0].end > maxLength;
  const start = isMatchFar ? characterStart(shown, Math.max(0, matches[0].start - BEFORE_MATCH)) : 0;
  const end = characterStart(shown, Math.min(start + maxLength, shown.length));
  return { parts: marked(parts, matches, start, end), length: shown.length, isCutBefore: start > 0, isCutAfter: end < shown.length };
}

// A terminal swallows what follows the beginning of a code that has no proper end. Here that stays
// text. So does all behind a control character of 8 bits, which in a log is wrongly encoded text.
function textOf({ type, raw }) {
  if (type === "TEXT" || !raw.startsWith(ESCAPE)) return raw;
  const tokens = tokenize(raw);
  const rest = raw.slice(tokens[0].raw.length);
  const isWhole = tokens.at(-1).type === "FINAL" && (STRING_TYPES.has(type) || /^[ -~]*$/.test(rest));
  return isWhole ? "" : rest;
}

// The numbers are those of "select graphic rendition" in ECMA-48. Backgrounds are left out.
function restyled(before, { params, parameterGroups = params.map((param) => [param]) }) {
  const groups = parameterGroups.map((group) => group.map(Number));
  let style = groups.length ? before : PLAIN;
  while (groups.length) {
    const [number, ...details] = groups.shift();
    const hasDetails = number === 38 || number === 48 || number === 58;
    // "38;5;31" is one colour, as "38:5:31" is
    if (hasDetails && !details.length) details.push(...groups.splice(0, groups[0]?.[0] === 2 ? 4 : 2).map(([detail]) => detail));
    if (number === 0) style = PLAIN;
    else if (number === 1) style = { ...style, weight: "strong" };
    else if (number === 2) style = { ...style, weight: "faint" };
    else if (number === 22) style = { ...style, weight: "" };
    else if (number === 38) style = { ...style, colour: `ansi-${basicColour(details)}` };
    else if (number === 39) style = { ...style, colour: "" };
    else if ((number >= 30 && number <= 37) || (number >= 90 && number <= 97)) style = { ...style, colour: `ansi-${number % 10}` };
  }
  return style;
}

// Returns the nearest of the eight basic colours, since only those are readable in both themes.
// xterm's table has these twice, then a cube of 6 × 6 × 6 colours, and then greys.
function basicColour([mode, ...values]) {
  if (mode === 2) return nearestColour(values.slice(-3));
  const [index = 0] = values;
  if (index < 16) return index % 8;
  if (index >= 232) return 0;
  return nearestColour([36, 6, 1].map((step) => Math.floor((index - 16) / step) % 6));
}

// The number of a basic colour has one bit each for red, green and blue.
function nearestColour(channels) {
  const brightest = Math.max(...channels);
  const darkest = Math.min(...channels);
  const isGrey = darkest >= 0.8 * brightest;
  if (isGrey) return 0;
  return channels.reduce((bits, value, bit) => (value > (brightest + darkest) / 2 ? bits + 2 ** bit : bits), 0);
}

// Returns the first matches as [{start, end}].
function matchesIn(text, wanted) {
  if (!wanted) return [];
  const needle = folded(wanted);
  const searched = folded(text);
  const places = searched.length === text.length ? null : placesOfFolded(text);
  const matches = [];
  let at = searched.indexOf(needle);
  while (at >= 0 && matches.length < MAX_MARKS) {
    const end = at + needle.length;
    matches.push(places ? { start: places[at], end: places[end] } : { start: at, end });
    at = searched.indexOf(needle, end);
  }
  return matches;
}

// For each place in the folded text, the place in the text itself: folding makes some letters longer.
function placesOfFolded(text) {
  const places = [];
  let at = 0;
  for (const character of text) {
    places.push(at);
    at += character.length;
    for (let more = folded(character).length - 1; more > 0; more -= 1) places.push(at);
  }
  places.push(at);
  return places;
}

// An emoji takes two places in a string, and a cut must not fall between them.
function characterStart(text, at) {
  return text.codePointAt(at - 1) > 0xffff ? at - 1 : at;
}

// Returns the parts between two places, split where a match begins or ends.
function marked(parts, matches, start, end) {
  const pieces = [];
  let offset = 0;
  for (const { text, look } of parts) {
    const partEnd = Math.min(offset + text.length, end);
    let at = Math.max(offset, start);
    while (at < partEnd) {
      const next = matches.find((match) => match.end > at);
      const isMatch = next !== undefined && next.start <= at;
      const pieceEnd = Math.min(partEnd, isMatch ? next.end : (next?.start ?? partEnd));
      pieces.push({ text: text.slice(at - offset, pieceEnd - offset), look, isMatch });
      at = pieceEnd;
    }
    offset += text.length;
  }
  return pieces;
}
