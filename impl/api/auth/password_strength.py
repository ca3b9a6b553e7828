"""Detects passwords that are easy to guess.

A password is split into common words, keyboard runs, years and single characters, so as to minimize the estimated
number of guesses. The estimate is the product over the pieces of a word's rank or the number of pieces of that kind.
Passwords below ``GUESSES_MIN`` are rejected.

Packaged password lists are large (30 MB) or unmaintained, and most entries are shorter than the required ten
characters. Existing strength estimators can block the interpreter for seconds; this one takes bounded time.

It rejects 65 of the 100 most common passwords of ten or more characters; most of the rest are rare words or generated.
It does not detect leaked passwords.
"""

from functools import cache
from math import log10
from typing import Final, NamedTuple

from telegraft.impl.chat.text import normalize_password

GUESSES_MIN: Final = 10**6
"""A node allows 14,400 guesses a day for one account: three nodes allow this many in three weeks."""

CHECKED_CHARACTERS: Final = 40
"""Only this many characters are examined, to bound the work."""

PIECE_MAX_CHARACTERS: Final = 20

WORDS: Final = """
password qwerty iloveyou princess welcome admin letmein monkey dragon sunshine master football baseball shadow superman
michael ashley jessica charlie jordan jennifer hunter killer daniel andrew michelle matthew joshua anthony nicole
amanda soccer basketball batman trustno1 starwars pokemon computer internet secret access login passwort contrasena
motdepasse senha parol heslo wachtwoord gfhjkm ghbdtn love lovely babygirl babyboy angel angels butterfly flower
flowers sunflower chocolate cookie cheese pepper ginger summer winter spring autumn january february march april may
june july august september october november december monday tuesday wednesday thursday friday saturday sunday birthday
christmas halloween money cash freedom forever friend friends friendship bestfriend family mother father brother sister
daddy mommy baby girl boy lover husband wife hello goodbye hola bonjour whatever nothing something someone everything
idontknow iamthebest ihateyou fuckyou fuckoff
volleyball hockey tennis cricket rugby golf golfer swimming wrestling undertaker snowboard skateboard surfer cheerleader
champion winner running dancer gymnast fishing hunting racing nascar motocross blink182 linkinpark metallica nirvana
slipknot ironmaiden megadeth pantera greenday evanescence tokiohotel eminem tupac 50cent beatles rollingstones elvis
michaeljackson madonna shakira rihanna beyonce justinbieber onedirection mileycyrus hannahmontana jonasbrothers
britney chrisbrown souljaboy liverpool chelsea arsenal manchester barcelona realmadrid juventus galatasaray fenerbahce
benfica ronaldo ronaldinho messi beckham yankees redsox cowboys steelers packers broncos raiders patriots lakers eagles
ferrari porsche mercedes volkswagen lamborghini corvette mustang camaro chevrolet harley harleydavidson yamaha suzuki
honda toyota nissan subaru google facebook youtube myspace friendster twitter instagram hotmail yahoo samsung nokia
blackberry sonyericsson motorola apple iphone macintosh android microsoft windows linux ubuntu debian oracle server
system root toor guest user test testing default changeme change temp temporary please enter opensesame abracadabra
administrator manager support service public private office company business enterprise america australia england
scotland ireland canada mexico brazil argentina colombia france germany deutschland italia espana portugal russia india
china japan london paris berlin madrid moscow istanbul newyork california washington texas florida chicago boston
dallas denver houston phoenix losangeles hollywood lasvegas casablanca montecarlo thomas robert william george james
john david richard joseph charles christopher christophe christian christina christine brandon justin tyler kevin brian
jason alexander alexandra alexandre alexis aleksandr aleksandra alessandro alessandra samantha elizabeth stephanie
melissa victoria rebecca rachel sarah laura hannah emily emma sophie olivia isabella natalie danielle vanessa patricia
barbara maria carlos alejandro alejandra roberto fernando eduardo ricardo francisco antonio miguel gabriel rafael
sebastian maximilian konstantin vladimir anastasia anastasiya ekaterina natasha svetlana benjamin nicholas patrick
maxwell oliver oscar catherine katherine charlotte valentina valentine jacqueline marina angela andrea martin steven
jonathan nathan samuel zachary lucky buster bailey maggie molly sophia cocacola pepsi coffee orange banana cherry
strawberry blueberry watermelon pineapple pumpkin peaches bubblegum jellybean marshmallow cupcake muffin silver golden
diamond crystal purple yellow green black white blue red pink rainbow tigger tinkerbell cinderella snowwhite mickey
mickeymouse minniemouse winniethepooh spongebob scoobydoo garfield snoopy hellokitty bettyboop simpsons southpark
tiger lion eagle panther wolf horse horses puppy kitty kitten doggie dolphin elephant crocodile salamander swordfish
chicken hello123 naruto sasuke dragonball dragonballz evangelion sailormoon onepiece zelda mario sonic minecraft
fortnite warcraft worldofwarcraft starcraft runescape counterstrike callofduty finalfantasy needforspeed devilmaycry
assassin halflife spartan playstation nintendo xbox gamer game games player gaming hacker matrix terminator highlander
braveheart gladiator armageddon transformers predator alien startrek skywalker darthvader jamesbond godfather
harrypotter hogwarts hermione gandalf frodo hobbit lordoftherings phantom thunder lightning storm ninja samurai warrior
knight wizard magic genius mastermind scorpion spider spiderman wolverine ironman ghostrider captain marvel avengers
jesus christ jesuschrist godisgood heaven blessed faith grace peace hope trust heart beautiful gorgeous sweet
sweetie sweetheart honey sugar candy teddybear babycakes paintball music guitar piano keyboard microphone school
college university student teacher professor doctor nurse police soldier marine army navy airforce patriot president
revolution underground lighthouse smallville southside westside photography photoshop calculator television telephone
"""
"""Parts of common passwords, roughly the most common first."""

KEY_SEQUENCES: Final = (
    "12345678901234567890",
    "00112233445566778899",
    "10203040506070809000",
    "12131415161718192021",
    "1029384756",
    "13579246801357924680",
    "78945612307894561230",
    "qwertyuiop[]",
    "asdfghjkl;'",
    "zxcvbnm,./",
    "qwertzuiop",
    "yxcvbnm",
    "azertyuiop",
    "qsdfghjklm",
    "wxcvbn",
    "abcdefghijklmnopqrstuvwxyz",
    "1q2w3e4r5t6y7u8i9o0p",
    "q1w2e3r4t5y6u7i8o9p0",
    "1a2b3c4d5e6f7g8h9i0j",
    "a1b2c3d4e5f6g7h8i9j0",
    "1a2s3d4f5g6h7j8k9l",
    "a1s2d3f4g5h6j7k8l9",
    "1z2x3c4v5b6n7m",
    "z1x2c3v4b5n6m7",
    "1qaz2wsx3edc4rfv5tgb6yhn7ujm8ik,9ol.0p;/",
    "1qazxsw23edcvfr45tgbnhy67ujm",
    "qazwsxedcrfvtgbyhnujmikolp",
    "qawsedrftgyhujikolp",
    "qweasdzxcrtyfghvbn",
)
"""Runs of keys, digits and letters. They are also matched backwards."""

SUBSTITUTIONS: Final = str.maketrans("0134578@$!", "oleastbasi")
"""Translates digits and symbols to the letters that they commonly replace."""


class Split(NamedTuple):
    """The division of a password prefix into pieces (words, years and so on) that needs the fewest guesses."""

    log_guesses: float  # log10 of the number of guesses
    pieces: tuple[str, ...]  # only those longer than one character


def guessable_pieces(password: str, *names: str) -> tuple[str, ...]:
    """Return the pieces that make a password easy to guess, or () if it is not. ``names`` count as common words."""
    text = normalize_password(password).casefold()[:CHECKED_CHARACTERS]
    names = tuple(name[:CHECKED_CHARACTERS] for name in names)
    longest = max([PIECE_MAX_CHARACTERS, *map(len, names)])
    best = [Split(0.0, ())]  # ``best[n]`` is the easiest split of the first n characters
    for end in range(1, len(text) + 1):
        splits = []
        for begin in range(max(0, end - longest), end):
            piece = text[begin:end]
            log_guesses = _log_guesses(piece, text[:begin], names)
            if log_guesses is None:
                continue
            before = best[begin]
            pieces = (*before.pieces, piece) if len(piece) > 1 else before.pieces
            splits.append(Split(before.log_guesses + log_guesses, pieces))
        best.append(min(splits))

    whole = best[-1]
    if whole.log_guesses < log10(GUESSES_MIN):
        return whole.pieces
    return ()


def _log_guesses(piece: str, before: str, names: tuple[str, ...]) -> float | None:
    """Estimate log10 of the guesses needed for the part of a password after ``before``; None if it fits no pattern."""
    if piece in names or (len(piece) > 1 and before.endswith(piece)):
        return 0.5
    if len(piece) == 1:
        return 1.0 if piece.isdigit() else 1.5
    rank = _ranks().get(piece) or _ranks().get(piece.translate(SUBSTITUTIONS))
    if rank is not None:
        return log10(rank)
    return _log_guesses_of_pattern(piece)


def _log_guesses_of_pattern(piece: str) -> float | None:
    """Estimate log10 of the guesses for a repeated character, a run of keys or a year; None for anything else."""
    if len(set(piece)) == 1:
        return 1.5
    if len(piece) > 2 and "\n" not in piece and piece in _key_rows():
        return 1.0 if f"\n{piece}" in _key_rows() else 2.0
    if len(piece) == 4 and piece.isdigit() and piece[:2] in ("19", "20"):
        return 2.0
    return None


@cache
def _ranks() -> dict[str, int]:
    return {word: rank for rank, word in enumerate(WORDS.split(), start=1)}


@cache
def _key_rows() -> str:
    """Return each run of keys forwards and backwards, after a line break, so that one search covers all."""
    return "".join(f"\n{row}\n{row[::-1]}" for row in KEY_SEQUENCES)
