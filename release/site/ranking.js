// Finds the manual's sections for a query. search_index.py prepares the sections.
import MiniSearch from "./minisearch/dist/es/index.js";
import { isTelling, plain, stem, Synonyms, words } from "./words.js";

/** How many times a word counts in each part of a section. */
const COUNTS = { title: 6, subjects: 3, links: 2, parents: 2, firstSentence: 2, text: 1 };
/** A word's repetitions count less and less (k), and less in a long section (b). */
const BM25 = { k: 4, b: 0.5, d: 0 };
/** What a synonym is worth, beside the word that was typed. */
const SYNONYM = 0.7;
/** The score grows with this power of the number of notions that a section has. */
const COMPLETENESS = 0.3;
/** The bonus of a section whose heading or subject means the same as the query. */
const SAME_MEANING = 1.5;
/** The factor of a heading that was typed word for word, such as a warning's code or a command. */
const SAME_WORDS = 10;
/** The factor of the database's sections for a query about keel, and the other way round. */
const OTHER_PRODUCT = 0.4;
const NAMES_POSTGRESQL = /\b(postgres|pg|p?sql|patroni|(replicas?|standbys?|primary|tables?)\b)/;
const MAY_MEAN_POSTGRESQL = /^(?!.*etcd).*\b(database|db\b|failover|replication|point in time|pitr|\w_\w)/;
const MOST_HITS = 20;

const terms = (notion) => [...notion.stems, ...notion.groups];
const sum = (numbers) => numbers.reduce((total, number) => total + number, 0);

export class Search {
  #index = new MiniSearch({ fields: ["terms"], tokenize: (text) => text.split(" ") });
  #vocabulary = new MiniSearch({ fields: ["id"] });
  #synonyms;
  #sections;

  constructor(sections, synonymsFile) {
    this.#synonyms = new Synonyms(synonymsFile);
    const notions = (html) => this.#synonyms.notions(words(plain(html)));
    this.#sections = sections.map((section) => ({
      ...section,
      heading: words(plain(section.title)).join(" "),
      names: [section.title, ...section.subjects].map(notions),
    }));
    for (const [id, section] of sections.entries()) {
      const parts = { ...section, firstSentence: section.text.split(/[.:](\s|<\/p>)/)[0] };
      // With a field for each part, a common word such as "etcd" would count as rare in the headings.
      const counted = Object.entries(COUNTS).map(([part, count]) =>
        `${[parts[part]].flat().flatMap(notions).flatMap(terms).join(" ")} `.repeat(count),
      );
      this.#index.add({ id, terms: counted.join("") });
    }
    const everything = sections.flatMap((one) => [one.title, one.text, ...one.subjects]).join(" ");
    const known = new Set(words(plain(everything) + synonymsFile));
    this.#vocabulary.addAll([...known].map((id) => ({ id })));
  }

  /** Returns the best sections with their scores, the telling words of the query, and a test for their synonyms. */
  find(query) {
    const typed = words(query).map((word, at, all) => this.#corrected(word, at === all.length - 1));
    const sentence = typed.join(" ");
    const asked = this.#synonyms.notions(this.#synonyms.joinParticles(typed));
    const scores = asked.map((notion) => this.#scores(notion));
    const hits = [...new Set(scores.flatMap((score) => [...score.keys()]))].map((id) => {
      const section = this.#sections[id];
      const own = scores.map((score) => score.get(id)).filter(Boolean);
      const likeness = Math.max(...section.names.map((name) => share(name, asked) * share(asked, name)));
      const score =
        sum(own) *
        own.length ** COMPLETENESS *
        (1 + SAME_MEANING * likeness) *
        (typed.length > 1 && section.heading === sentence ? SAME_WORDS : 1) *
        (isForOtherProduct(section, sentence) ? OTHER_PRODUCT : 1) *
        section.weight;
      return { ...section, score };
    });
    return {
      hits: hits.sort((a, b) => b.score - a.score).slice(0, MOST_HITS),
      telling: typed.filter(isTelling),
      isAsked: (word) => share(this.#synonyms.notions(words(word)), asked) > 0,
    };
  }

  /** Completes or corrects a word that the manual does not have in any form. */
  #corrected(word, isLast) {
    if (!isTelling(word) || this.#vocabulary.has(word) || this.#search([stem(word)]).size) return word;
    const options = { prefix: isLast, fuzzy: word.length > 5 && 0.2, filter: ({ id }) => id[0] === word[0] };
    return this.#vocabulary.search(word, options)[0]?.id ?? word;
  }

  /** Returns each section's score for one notion. A group of synonyms is as common as all of them together. */
  #scores({ stems, groups }) {
    const literal = this.#search(stems);
    if (!groups.length) return literal;
    const scores = new Map();
    for (const [id, shared] of groups.flatMap((group) => [...this.#search([group])])) {
      const score = SYNONYM * shared + (1 - SYNONYM) * (literal.get(id) ?? 0);
      scores.set(id, Math.max(score, scores.get(id) ?? 0));
    }
    return scores;
  }

  /** Returns the terms' mean score in each section that has them all. */
  #search(all) {
    const hits = this.#index.search(all.join(" "), { combineWith: "AND", bm25: BM25 });
    // MiniSearch multiplies the sum of the scores by the number of terms.
    return new Map(hits.map((hit) => [hit.id, hit.score / all.length ** 2]));
  }
}

/** Returns the share of the notions that the others have too. */
function share(notions, others) {
  const known = new Set(others.flatMap(terms));
  const isKnown = (term) => known.has(term);
  const shared = notions.filter(({ stems, groups }) => groups.some(isKnown) || stems.every(isKnown));
  return shared.length / (notions.length || 1);
}

function isForOtherProduct(section, query) {
  if (NAMES_POSTGRESQL.test(query)) return !section.isDatabase && !NAMES_POSTGRESQL.test(section.heading);
  return section.isDatabase && !MAY_MEAN_POSTGRESQL.test(query);
}
