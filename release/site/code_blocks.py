"""Marks up the manual's code: copy buttons, prompts, and the words that must stay on one line."""

import re
from html import escape, unescape

FITS_A_PHONE = 30
"""So many characters of code fit on a phone's line, also inside a list or a table."""

PROGRAM = r"""(?:
    (?: age | ansible-[a-z]+ | apt | apt-get | cat | cd | chmod | cp | curl | docker | etcdctl
      | etcdutl | eval | export | firewall-cmd | git | gpg | grep | install | ip | iptables
      | journalctl | keel | keel-[a-z-]+ | make | mkdir | mv | patronictl | ping | podman | psql
      | python3 | rm | runuser | sed | ssh | sudo | systemctl | timedatectl | ufw | umask | wg-quick
      | \(umask | name=\S+ | [A-Z_]+=\S+ | (?: /opt | /usr | \.ci | netns )/\S+
    ) (?=\s)
)"""
"""A block without prompts consists of commands if it begins with one of these programs."""

PROMPT = re.compile(rf"^(?: [a-z][\w@.-]*[#$]\ | [#$]\ (?={PROGRAM}) )", re.VERBOSE | re.MULTILINE)
COMMAND = re.compile(
    r"""(?P<command>(?:
            <<-?['"]?(?P<end>\w+) .*? \n(?P=end)$    # a here-document
          | '[^']*' | "(?:\\.|[^"\\])*"              # a quoted word, which may have several lines
          | \\. | (?:\||&&)\n                        # an escaped character, or a continued line
          | (?!\ +\#) [^\n]
        )+)
        (?P<comment>[^\n]*\n?)""",
    re.VERBOSE | re.DOTALL | re.MULTILINE,
)
SYNOPSIS = re.compile(r"keel [^\n]*\[--")


def mark_code(html: str) -> str:
    html = re.sub(r"(<pre[^>]*>.*?<code>)(.*?)(?=</code></pre>)", mark_block, html, flags=re.DOTALL)
    return re.sub(r"(?<=<code>)(?:(?!</?code>).)*(?=</code>)", mark_words, html, flags=re.DOTALL)


def mark_block(block: re.Match[str]) -> str:
    start, code = block.groups()
    text = unescape(re.sub(r"<.*?>", "", code))
    if SYNOPSIS.match(text):
        return block[0]
    if PROMPT.match(text):
        return start + mark_commands(text, has_prompts=True)
    if "sample" in start:
        return block[0]
    if re.match(PROGRAM, text, flags=re.VERBOSE):
        return start + mark_commands(text, has_prompts=False)
    return start + copy_button(text.rstrip("\n"), "Copy the text") + code


def mark_commands(text: str, has_prompts: bool) -> str:
    """Give each command a button. In a block with prompts, the other lines are output."""
    html = ""
    while text:
        prompt = found[0] if (found := PROMPT.match(text)) else ""
        is_command = prompt or not (has_prompts or text.startswith(("#", "\n")))
        if is_command and (parts := COMMAND.match(text, len(prompt))):
            # The prompt is no text of the page, so no browser selects it. site.css shows it.
            html += (
                f'<span class="command" data-prompt="{prompt}">'
                f"{copy_button(parts['command'], 'Copy the command')}"
                f"{escape(parts['command'], quote=False)}"
                f'<span class="comment">{escape(parts["comment"], quote=False)}</span></span>'
            )
            text = text[parts.end() :]
        else:
            line, newline, text = text.partition("\n")
            html += escape(line + newline, quote=False)
    return html


def copy_button(text: str, label: str) -> str:
    """The theme copies the attribute `data-clipboard-text`, and confirms that."""
    return f'<button class="copy" title="{label}" data-clipboard-text="{escape(text)}"></button>'


def mark_words(code: re.Match[str]) -> str:
    """Mark the words with a hyphen for site.css, since CSS cannot forbid a break at a hyphen."""
    tag_or_word = r"(<[^>]*>)|[^\s<>]*-[^\s<>]*"
    return re.sub(tag_or_word, lambda found: found[1] or mark_word(found[0]), code[0])


def mark_word(word: str) -> str:
    """A word that is too long for a phone may break there, but not inside an option's name."""
    if len(unescape(word)) <= FITS_A_PHONE:
        return f'<span class="word">{word}</span>'
    word = re.sub(r"(?<![\w-])--?\w[\w-]*", r'<span class="word">\g<0></span>', word)
    return f'<span class="word long">{word}</span>'
