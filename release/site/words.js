// Reads a text as the search sees it: as notions, each of which is a word or a phrase of synonyms.txt.
import { stemmer } from "./stemmer/index.js";

const STOP_WORDS = new Set(
  `a about actually after again already also always am an and any anymore anything are as at be because been
  before being best between but by can completely correctly could d did do does during each easily ever
  for from gave get gets give go goes good got had happen happens has have help how i if im in
  instead into is it its just keel keeps know let like ll m make many me mean means much must my need now of
  on or our please possible properly put re really right run runs s safely say says should show shows so some
  somebody someone something still suddenly than that the their them then there these they thing things this
  to too try trying up us use using ve very want was way we were what when where whether which while who why
  will with work works would yet you your`.split(/\s+/),
);
const NEGATION = /\b(cannot|unable|(ca|wo|do|does|did|is)nt|\w+n['’]t)\b/g;
const ENTITIES = { amp: "&", lt: "<", gt: ">", quot: '"', "#x27": "'" };
const PARTICLES = new Set(["back", "down", "off", "out", "up"]);
const LONGEST_PHRASE = 3;

const stems = new Map();
export const stem = (word) => stems.get(word) ?? stems.set(word, stemmer(word)).get(word);
export const isTelling = (word) => !STOP_WORDS.has(word);

export function plain(html) {
  const text = html.replace(/<\/?code>/g, "").replace(/<[^>]*>/g, " ");
  return text.replace(/&(#?\w+);/g, (_, name) => ENTITIES[name] ?? " ");
}

/** A name such as `quota_mb` is a word, and so is each of its parts. */
export function words(text) {
  const found = text.toLowerCase().replace(NEGATION, "not").match(/[\p{L}\p{N}]+(_[\p{L}\p{N}]+)*/gu) ?? [];
  return found.flatMap((word) => (word.includes("_") ? [word, ...word.split("_")] : word));
}

export class Synonyms {
  /** The lines on which each word or phrase is, as terms for the index. */
  #groups = new Map();

  constructor(file) {
    for (const [number, line] of file.split("\n").entries()) {
      if (!line || line.startsWith("#")) continue;
      for (const phrase of line.split(",").map(words)) {
        this.#groups.set(phrase.map(stem).join(" "), [...this.#of(phrase), `=${number}`]);
      }
    }
  }

  #of(phrase) {
    return this.#groups.get(phrase.map(stem).join(" ")) ?? [];
  }

  /** Turns "take a server out" into "take out a server". */
  joinParticles(sentence) {
    const joined = [];
    for (const word of sentence) {
      const verb = PARTICLES.has(word) ? joined.findLastIndex((one) => this.#of([one, word]).length) : -1;
      joined.splice(verb < 0 ? joined.length : verb + 1, 0, word);
    }
    return joined;
  }

  /** Each notion has the stems of its own words, and the groups that it shares with its synonyms. */
  notions(sentence) {
    const notions = [];
    for (let at = 0; at < sentence.length; ) {
      const phrase = sentence.slice(at, at + LONGEST_PHRASE);
      while (phrase.length > 1 && !this.#of(phrase).length) phrase.pop();
      const notion = { stems: phrase.filter(isTelling).map(stem), groups: this.#of(phrase) };
      if (notion.stems.length) notions.push(notion);
      at += phrase.length;
    }
    return notions;
  }
}
