"""CSV, JSON and lines in each encoding, however a pipe cuts them. See docs/reference/formats.md#encodings."""

import bz2
import gzip
import json
import lzma
import random
import subprocess
import sys
import tracemalloc

import pytest
import zstandard

from logeion.cli.records.items import BadLineError, Form, Items
from logeion.csv import CsvError, Options, read
from logeion.transcoding import SAMPLE_BYTES, Transcoder

WORDS = [
    ("cp1252", "Bärbel Würzburg Jörg Straße Lübeck Günther Osnabrück Größe 5€"),
    ("cp1252", "Thérèse Béziers Sète Jérôme Angoulême Maëlle Alençon Châlons"),
    ("cp1252", "Muñoz Córdoba Logroño Inés Almería Brasília Gonçalves Guimarães"),
    ("cp1250", "Győr Ernő Mezőtúr Szőllősi Erzsébet Nyíregyháza Balatonfűzfő Kőszeg"),
    ("cp1250", "Kroměříž Zdeněk Břeclav Lukáš Havířov Kateřina Čáslav Průcha"),
    ("cp1250", "Wrocław Michał Częstochowa Toruń Bożena Dąbrowski Elbląg Śląsk"),
    ("iso8859-2", "Wrocław Michał Częstochowa Toruń Bożena Dąbrowski Elbląg Śląsk"),
    ("cp1254", "Şanlıurfa Tekirdağ Barış Yıldız Ağrı Çankırı Özgür İzmir"),
    ("cp1251", "Новгород Татьяна Сергей Владимир Иркутск Кузнецова Омск"),
    ("cp1253", "Θεσσαλονίκη Γιώργος Ηράκλειο Ελένη Λάρισα Δημήτρης"),
    ("cp932", "京都府 山田 横浜市 ひろし 福岡県 中村 みどり 神戸市"),
    ("gb18030", "北京市 王小明 广州市 李建国 深圳市 张秀英 天津市"),
    ("cp949", "서울특별시 김민준 부산광역시 이서연 대전 박지훈"),
]
UNICODE = ["utf-8", "utf-8-sig", "utf-16", "utf-16-le", "utf-16-be", "utf-32", "utf-32-le"]


def as_csv(words):
    return "".join(f"{word};x\r\n" for word in words)


def as_json(words):
    return "".join(json.dumps({"value": word}, ensure_ascii=False) + "\n" for word in words)


def cut(data, size):
    return [data[at : at + size] for at in range(0, len(data), size)]


def cells(pieces, encoding=None):
    notes = []
    options = Options(columns=["word", "x"], separator=";", encoding=encoding)
    return [row.cells["word"] for row in read(pieces, options, notes.append)], notes


def values(pieces, **form):
    items = Items([""], Form(**form))
    return [item.value for piece in (*pieces, b"") for item in items.parse_chunk(piece)], items.notes


def objects(pieces, encoding=None):
    found, notes = values(pieces, json=True, encoding=encoding)
    return [value.decode() for value in found], notes


FORMS = pytest.mark.parametrize(("write", "load"), [(as_csv, cells), (as_json, objects)])


@pytest.mark.sparse("second_tier")
@FORMS
@pytest.mark.parametrize("seed", range(len(WORDS)))
def test_records_and_notes_are_the_same_however_the_file_is_saved_and_cut(write, load, seed):
    dice, (page, text) = random.Random(seed), WORDS[seed]
    words = text.split() * dice.randint(1, 3) + ["plain"] * dice.randint(0, 60)
    dice.shuffle(words)
    for encoding in (page, *UNICODE):
        data = write(words).encode(encoding)
        found, notes = load([data])
        assert found == words, encoding
        assert any("name the --encoding" in note for note in notes) == (encoding == page)
        for size in (1, dice.randint(2, 9), dice.randint(10, 2000)):
            assert load(cut(data, size)) == (found, notes), (encoding, size)
    assert load(cut(write(words).encode(page), 7), page) == (words, [])


@pytest.mark.parametrize(
    "text", ["£5 £7", "10\xa0000", "5€", "25°C", "café", "Zoë", "Håkon", "it\u2019s Bob\u2019s don\u2019t", "m²"]
)
def test_western_text_with_few_special_characters_is_windows_1252(text):
    assert cells([as_csv(text.split(" ")).encode("cp1252")])[0] == text.split(" ")


@pytest.mark.parametrize("form", ["£{}", "£{}.99", "{} €", "{}°C", "{}µm", "{}m²"])
def test_a_long_list_of_prices_or_measures_is_windows_1252(form):
    words = [form.format(number) for number in range(1000)]
    assert cells([as_csv(words).encode("cp1252")])[0] == words


@pytest.mark.parametrize(("encoding", "text"), WORDS)
def test_special_words_count_also_among_many_plain_rows(encoding, text):
    words = [row for word in text.split() * 3 for row in (*["Mary Smith of Leeds"] * 100, word)]
    assert cells([as_csv(words).encode(encoding)])[0] == words


@pytest.mark.parametrize("name", ["Müller", "Muñoz", "Hélène", "Conceição", "Bjørn", "Åström", "Niccolò", "Zoë"])
def test_one_western_name_in_an_english_file_is_windows_1252(name):
    words = [*["Mary Smith of Leeds", "John Brown", "Susan Taylor"] * 60, f"Ann {name}"]
    assert cells([as_csv(words).encode("cp1252")])[0] == words


def test_a_mark_counts_before_the_option_and_the_option_before_valid_utf_8():
    assert cells([as_csv(["Győr"]).encode("utf-8-sig")], "cp1250")[0] == ["Győr"]
    assert cells([as_csv(["é"]).encode()], "cp1252")[0] == ["Ã©"]


@pytest.mark.second_tier
@FORMS
@pytest.mark.parametrize("encoding", ["cp1250", "utf-8"])
def test_the_first_special_character_may_come_after_10_mb(write, load, encoding):
    words = ["x" * 10_000] * 1100 + WORDS[3][1].split()
    assert load(cut(write(words).encode(encoding), 65_536))[0] == words


@FORMS
def test_a_code_page_after_10_mb_of_utf_8_is_refused(write, load):
    data = write(["Zoë", *["x" * 10_000] * 1100]).encode() + write(["Győr"]).encode("cp1250")
    with pytest.raises((CsvError, BadLineError), match=r"(row|line) 1102") as caught:
        load(cut(data, 65_536))
    assert "--encoding" in caught.value.hint


@pytest.mark.second_tier
@FORMS
def test_a_letter_that_comes_too_late_for_the_guess_is_shown(write, load):
    words = ["Köln", *["x" * 10_000] * (SAMPLE_BYTES // 10_000 + 1), "Köln", "Genève"]
    data = write(words).encode("cp1252")
    found, (first, later) = load([data])
    assert found == words and "cp1252; if 'Köln' is wrong" in first and "if 'Genève' is wrong" in later
    assert load(cut(data, 65_521)) == (found, [first, later])


@pytest.mark.second_tier
@pytest.mark.parametrize("end", [b"\n", b""])
def test_memory_does_not_grow_with_the_file(end):
    transcoder, piece = Transcoder(None, lambda line: True, []), b"x" * 2**18 + end
    Transcoder(None, lambda line: True, []).convert(b"K\xf6ln\n" + b"x" * SAMPLE_BYTES)  # loads chardet's models
    tracemalloc.start()
    try:
        size = sum(len(transcoder.convert(data)) for data in [*[piece] * 50, b" K\xf6ln\n", *[piece] * 250, b""])
        peak = tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()
    assert size == 300 * len(piece) + len(" Köln\n".encode()) and peak < 10 * SAMPLE_BYTES


@FORMS
@pytest.mark.parametrize("text", ["Zoë Köln", "5€ Zoë", WORDS[3][1], WORDS[8][1], WORDS[10][1]])
def test_utf_8_with_one_damaged_byte_is_refused(write, load, text):
    data = write(text.split()).encode()
    for at in (at for at, byte in enumerate(data) if byte > 127):
        for damage in (b"", b"?", b"\xff"):
            with pytest.raises((CsvError, BadLineError)):
                load([data[:at] + damage + data[at + 1 :]])


def test_utf_8_that_ends_within_its_only_special_character_is_refused():
    with pytest.raises(CsvError, match="row 2, column 'x': the encoding"):
        cells(["a;b\nc;Zoë".encode()[:-1]])


@FORMS
def test_a_line_of_utf_8_in_a_code_page_is_refused(write, load):
    with pytest.raises((CsvError, BadLineError), match=r"(row|line) 9"):
        load([write(WORDS[3][1].split()).encode("cp1250") + write(["Pécs"]).encode()])


@FORMS
@pytest.mark.parametrize("library", [bz2, gzip, lzma, zstandard])
@pytest.mark.parametrize("size", [1, 1000])
def test_a_compressed_file_gets_no_guess(write, load, library, size):
    with pytest.raises((CsvError, BadLineError), match="is compressed by"):
        load(cut(library.compress(write(["a", "b"]).encode()), size))


def test_polish_capitals_that_happen_to_be_utf_8_are_read():
    words = [*WORDS[5][1].split(), "SPÓŁKA"]
    assert cells([as_csv(words).encode("cp1250")])[0] == words


@pytest.mark.parametrize(
    ("form", "lines"),
    [
        ({}, [b"", b"a", "Győr".encode(), b"K\xf6ln", b"\0"]),
        ({}, ["東京".encode(), b"a"]),
        ({}, [b"\x1b[1ma\x1b[0m\r", b"a"]),
        ({"separator": b"\0"}, [b"k\0v", b"k\0w"]),
        ({"separator": b"\x1f"}, [b"k\x1fv"]),
        ({"json": True}, [b"{}", b'{"value": "a"}', '{"value": "Győr"}'.encode(), b"{}"]),
        ({"json": True, "encoding": "cp1250"}, [b'{"value": "Gy\xf5r"}', b"{}"]),
    ],
)
def test_a_slow_pipe_is_not_delayed(form, lines):
    items = Items([""], Form(**form))
    assert [len(list(items.parse_chunk(line + b"\n"))) for line in lines] == [1] * len(lines)


@pytest.mark.parametrize("encoding", ["utf-16-le", "utf-16-be", "utf-32-le"])
@pytest.mark.parametrize("text", ["a", "one two", WORDS[8][1], WORDS[9][1], WORDS[10][1], WORDS[12][1]])
@pytest.mark.parametrize("size", [1, 2, 1000])
def test_no_line_of_utf_16_without_a_mark_is_published_as_it_is(encoding, text, size):
    pieces, items = cut("".join(f"{word}\n" for word in text.split()).encode(encoding), size), Items([""], Form())
    with pytest.raises(BadLineError, match="without a byte-order mark") as caught:
        for piece in (*pieces, b""):
            assert not list(items.parse_chunk(piece))
    assert f"--encoding {encoding}" in caught.value.hint
    assert values(pieces, encoding=encoding)[0] == text.encode().split()


def test_lines_stay_bytes_unless_an_encoding_is_named():
    assert values([b"K\xf6ln\nGy\xf5r\n"]) == ([b"K\xf6ln", b"Gy\xf5r"], [])
    assert values([b"a\0b\0\n\0"], encoding="UTF8")[0] == [b"a\0b\0", b"\0"]
    assert values([b"k:Gy\xf5r\n"], separator=b":", encoding="cp1250")[0] == ["Győr".encode()]
    records = Items([""], Form(encoding="cp1252")).parse_chunk(b"K\xf6ln\n\x81\n")
    assert next(records).value == "Köln".encode()
    with pytest.raises(BadLineError, match="line 2 is not cp1252"):
        next(records)


@pytest.mark.parametrize("seed", range(20))
def test_binary_lines_stay_as_they_are(seed):
    dice = random.Random(seed)
    lines = [(b"\0\0\0\0\7" + dice.randbytes(dice.randrange(30))).replace(b"\n", b"") + b"." for _ in range(seed + 1)]
    assert values(cut(b"\n".join(lines), seed + 1))[0] == lines


def test_the_bytes_in_json_of_kcat_get_no_guess():
    assert values([b'{"topic":"t","key":null,"payload":"K\xf6ln"}\n'], json=True) == ([b"K\xf6ln"], [])


def test_utf_8_does_not_import_chardet():
    program = """
import sys, logeion.csv
from logeion.cli.records.items import Form, Items
for encoding in ("utf-8", "utf-8-sig", "utf-16"):
    assert list(logeion.csv.read(["a,b\\nGyőr,1\\n".encode(encoding)]))
    for form in (Form(), Form(json=True)):
        assert list(Items([""], form).parse_chunk('{"value": "Győr"}\\n'.encode(encoding)))
assert "chardet" not in sys.modules
"""
    subprocess.run([sys.executable, "-c", program], check=True, timeout=60)
